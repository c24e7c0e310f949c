"""Validates the files of Cluster/container and Cluster/kubernetes against their schemas, and runs their containers
without Docker or Kubernetes."""

import base64
import json
import os
import shutil
import subprocess
import sys

import kubernetes_validate
import pytest
import yaml

from cluster import ROOT, alive, eventually
from containers import Container, Engine, needs_containers
from podman import Podman, needs_podman
from tokens import SECRET, token

CONTAINER, KUBERNETES = ROOT / "Cluster/container", ROOT / "Cluster/kubernetes"
USER = 6336
ADMIN = token("root", roles=["admin"])


@pytest.fixture(scope="module")
def engine(tmp_path_factory, debian_package):
    """An engine with the image of Cluster/container, and a network for three containers."""
    engine = Engine(tmp_path_factory.mktemp("engine"), debian_package)
    yield engine
    engine.end()


@pytest.fixture
def keys(tmp_path):
    """The secrets of a cluster, as files that the image's user can read."""
    files = {"cluster-key": "ab" * 32, "secret": SECRET}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
        os.chown(tmp_path / name, USER, USER)
        (tmp_path / name).chmod(0o400)
    return {name: tmp_path / name for name in files}


def hosts(folder, names):
    """Writes a hosts file with the addresses of each name. It replaces DNS."""
    file = folder / "hosts"
    lines = [f"{address} {name}\n" for name, addresses in names.items() for address in addresses]
    file.write_text("".join(["127.0.0.1 localhost\n", *lines]))
    return file


def expect_a_cluster(containers):
    """Starts the containers, and checks that they form a cluster and that a message from the first node reaches the
    last."""
    for each in containers:
        each.token = ADMIN
        each.launch()
    for each in containers:
        each.await_ready()
    for each in containers:
        eventually("every node sees three", lambda each=each: len(alive(each)) == 3)
    first, *_, last = containers
    assert first.call("POST", "/api/v1/topics", {"name": "hello"})[0] == 201
    assert first.call("POST", "/api/v1/topics/hello/messages", {"message": "world", "ack": "replicated"})[0] == 201
    eventually("the last node has it", lambda: "world" in str(last.call("GET", "/api/v1/topics/hello/messages")))


def members(container):
    """The names of the members. Runs the commands from the READMEs inside a container."""
    _, admin = container.execute("roost", "token", "--sub", "admin", "--role", "admin")
    code, output = container.execute("roost", "cluster", "--json", "--token", admin.strip())
    assert code == 0, output
    return {each["name"] for each in json.loads(output)["members"]}


def test_the_compose_file_is_valid():
    check = [
        sys.executable,
        "-m",
        "check_jsonschema",
        "--builtin-schema",
        "vendor.compose-spec",
        CONTAINER / "compose.yaml",
    ]
    checked = subprocess.run(check, capture_output=True, text=True)
    assert checked.returncode == 0, checked.stdout + checked.stderr


@needs_containers
def test_the_image_has_no_shell_and_no_root_user(engine):
    def body():
        root = engine.image.files
        programs = [each for each in root.rglob("*") if each.is_file() and os.access(each, os.X_OK)]
        assert [each for each in programs if ".so" not in each.suffixes] == [root / "usr/bin/roost"]
        assert [line.split(":")[2] for line in (root / "etc/passwd").read_text().splitlines()] == [str(USER)]
        assert "BEGIN CERTIFICATE" in (root / "etc/ssl/certs/ca-certificates.crt").read_text()
        assert "Version: " in (root / "var/lib/dpkg/status.d/libssl3").read_text()

    engine.run(body)


@needs_containers
def test_a_single_container_needs_no_configuration(engine):
    def body():
        node = Container(engine, "node-1", "alone", {"ROOST_INSECURE_BIND": "true"})
        try:
            node.start()
            assert node.call("POST", "/api/v1/topics", {"name": "hello"})[0] == 201
            owner = os.stat(f"/proc/{node.first_process}")
            assert (owner.st_uid, owner.st_gid) == (USER, USER)
            assert node.stop() == 0
        finally:
            node.end()

    engine.run(body)


@needs_containers
def test_the_containers_of_the_compose_file_form_a_cluster(engine, keys, tmp_path):
    compose = yaml.safe_load((CONTAINER / "compose.yaml").read_text())
    services = compose["services"]
    places = dict(zip(services, engine.network.names, strict=True))
    names = {service: [engine.network.address(place)] for service, place in places.items()}

    def body():
        containers = []
        for service, content in services.items():
            secrets = {f"/run/secrets/{name}": keys[name] for name in content["secrets"]}
            names_file = {"/etc/hosts": hosts(tmp_path, names)}
            containers.append(Container(engine, places[service], service, content["environment"], names_file | secrets))
        try:
            expect_a_cluster(containers)
            check = services["node-1"]["healthcheck"]["test"]
            assert check[0] == "CMD" and containers[0].execute(*check[1:]) == (0, "ready\n")
            assert members(containers[1]) == set(services)
            assert containers[2].stop() == 0
            containers[2].start()
            eventually("the node has rejoined", lambda: len(alive(containers[0])) == 3)
        finally:
            for each in containers:
                each.end()

    engine.run(body)


@needs_podman
def test_podman_builds_the_image_and_starts_the_compose_file(tmp_path, debian_package):
    """Follows Cluster/container/README.md, with Podman instead of Docker."""
    podman = Podman(tmp_path / "engine", debian_package)
    folder = tmp_path / "compose"
    shutil.copytree(CONTAINER, folder)
    for name in ("cluster-key", "secret"):
        (folder / name).write_text(os.urandom(32).hex())
        os.chown(folder / name, USER, USER)
        (folder / name).chmod(0o400)

    def output_of(command):
        inside = "podman exec compose_node-2_1"
        return podman.do(f'{inside} {command} --token "$({inside} roost token --sub a --role admin)"')

    def body():
        context = podman.package.parent
        podman.do(f"podman build --network host --tag roost --file Cluster/container/Dockerfile '{context}'")
        podman.do("podman-compose up --detach", folder)
        try:
            # Debian's podman-compose misreads the health check, so the test runs it.
            check = yaml.safe_load((CONTAINER / "compose.yaml").read_text())["services"]["node-1"]["healthcheck"]["test"]
            for name in (f"compose_node-{number}_1" for number in (1, 2, 3)):
                eventually("the node is ready", lambda name=name: podman.succeeds("podman", "exec", name, *check[1:]))
            eventually("all nodes are members", lambda: output_of("roost cluster").count(" alive ") == 3)
            output_of("roost topics create hello")
            output_of("roost pub hello world --ack replicated --url http://node-1:6336")
            assert output_of("roost sub hello --since beginning --count 1 --url http://node-3:6336") == "world\n"
            assert not podman.succeeds("podman", "exec", "compose_node-2_1", "/bin/sh", "-c", "true")
        finally:
            podman.do("podman rm --all --force --time 5", folder)

    try:
        podman.run(body)
    finally:
        podman.end()


@pytest.fixture
def manifests(keys, tmp_path):
    """The objects that kubectl creates from Cluster/kubernetes and two keys, by kind and name."""
    if shutil.which("kubectl") is None:
        pytest.skip("kubectl is missing (Debian: kubernetes-client)")
    folder = tmp_path / "kubernetes"
    shutil.copytree(KUBERNETES, folder)
    for name, key in keys.items():
        shutil.copy(key, folder / name)
    made = subprocess.run(["kubectl", "kustomize", folder], capture_output=True, text=True)
    assert made.returncode == 0, made.stderr
    return {(each["kind"], each["metadata"]["name"]): each for each in yaml.safe_load_all(made.stdout)}


def test_the_kubernetes_manifests_are_valid(manifests):
    assert {kind for kind, _ in manifests} >= {"StatefulSet", "Service", "PodDisruptionBudget", "Secret"}
    for manifest in manifests.values():
        for version in ("1.28", "1.37"):
            kubernetes_validate.validate(manifest, version, strict=True)


class Pods:
    """The pods of a StatefulSet, with the names, variables and volumes that Kubernetes would give them."""

    def __init__(self, manifests, engine, folder):
        self.manifests, self.engine, self.folder = manifests, engine, folder
        self.set = next(each["spec"] for (kind, _), each in manifests.items() if kind == "StatefulSet")
        self.pod = self.set["template"]["spec"]
        self.template = self.pod["containers"][0]
        network = engine.network
        self.addresses = {f"roost-{number}": network.address(place) for number, place in enumerate(network.names)}
        assert len(self.addresses) == self.set["replicas"]
        service = manifests["Service", self.set["serviceName"]]["spec"]
        # By default, DNS lists only ready pods. A new cluster would then never start, because a node becomes ready only
        # after it has found another node.
        assert service["clusterIP"] == "None" and service["publishNotReadyAddresses"]
        assert service["selector"].items() <= self.set["template"]["metadata"]["labels"].items()
        self.hosts = hosts(folder, {self.set["serviceName"]: self.addresses.values()})

    def container(self, place, name):
        fields = {"metadata.name": name, "status.podIP": self.addresses[name]}
        environment = {
            each["name"]: each["value"] if "value" in each else fields[each["valueFrom"]["fieldRef"]["fieldPath"]]
            for each in self.template["env"]
        }
        if self.pod.get("enableServiceLinks", True):
            # Kubernetes sets such variables in every pod if the namespace has a service `roost-ui`.
            environment |= {"ROOST_UI_SERVICE_HOST": "10.96.0.1", "ROOST_UI_PORT": "tcp://10.96.0.1:80"}
        mounts = {"/etc/hosts": self.hosts}
        for mount in self.template["volumeMounts"]:
            mounts[mount["mountPath"]] = self._volume(mount["name"], name) / mount.get("subPath", "")
        is_read_only = self.template["securityContext"]["readOnlyRootFilesystem"]
        return Container(self.engine, place, name, environment, mounts, is_read_only)

    def _volume(self, name, pod):
        """Creates a folder with the content of a volume. It belongs to root and the pod's group."""
        folder = self.folder / f"{pod}-{name}"
        folder.mkdir()
        source, mode = next((each for each in self.pod["volumes"] if each["name"] == name), None), 0o644
        if source is None:
            assert name in [each["metadata"]["name"] for each in self.set["volumeClaimTemplates"]]
            (folder / "lost+found").mkdir(mode=0o700)
            files = {}
        elif "secret" in source:
            mode = source["secret"]["defaultMode"]
            data = self.manifests["Secret", source["secret"]["secretName"]]["data"]
            files = {key: base64.b64decode(text) for key, text in data.items()}
        else:
            data = self.manifests["ConfigMap", source["configMap"]["name"]]["data"]
            files = {key: text.encode() for key, text in data.items()}
        group = self.pod["securityContext"]["fsGroup"]
        os.chown(folder, 0, group)
        folder.chmod(0o2770 if source is None else 0o755)
        for key, content in files.items():
            (folder / key).write_bytes(content)
            os.chown(folder / key, 0, group)
            (folder / key).chmod(mode)
        return folder


@needs_containers
def test_pods_find_each_other_through_the_headless_service(engine, manifests, tmp_path):
    pods = Pods(manifests, engine, tmp_path)
    containers = [pods.container(place, name) for place, name in zip(engine.network.names, pods.addresses, strict=True)]

    def body():
        try:
            expect_a_cluster(containers)
            assert members(containers[1]) == set(pods.addresses)
            ports = {each["name"]: each["containerPort"] for each in pods.template["ports"]}
            for kind in ("livenessProbe", "readinessProbe"):
                probe = pods.template[kind]["httpGet"]
                assert ports[probe["port"]] == 6336 and containers[0].call("GET", probe["path"])[0] == 200
        finally:
            for each in containers:
                each.end()

    engine.run(body)

"""Tests the Debian package: its configuration file, the commands of the READMEs, and the service under systemd."""

import http.client
import json
import re
import resource
import shutil
import subprocess
from contextlib import ExitStack, closing
from types import SimpleNamespace

import pytest

import debian
from certificates import Authority, needs_openssl
from cluster import BINARY, LIMIT, ROOT, eventually
from containers import Layer, Sandbox, needs_containers
from live import Gone, Live
from machines import Machine, install_systemd, shell
from tokens import PASSWORD, SECRET

SYSTEMD = ROOT / "Cluster/systemd"
NODE = SimpleNamespace(url="ws://127.0.0.1:6336")
# linux/capability.h
CAP_SYS_RESOURCE = 24


def settings():
    """All settings in the source, except those for tests."""
    source = (ROOT / "Sources/Runtime/Configuration/SettingKey.swift").read_text()
    names = re.findall(r"^    case (\w+)(?: = \"([^\"]+)\")?$", source, re.MULTILINE)
    return {given or name for name, given in names if not (given or name).startswith("test-")}


def test_the_configuration_file_lists_every_setting_with_a_valid_example(tmp_path):
    text = (SYSTEMD / "roost.yaml").read_text()
    named = set(re.findall(r"^#?([a-z-]+):", text, re.MULTILINE)) | {
        f"limits.{name}" for name in re.findall(r"^#  ([a-z0-9-]+):", text, re.MULTILINE)
    }
    missing = {key for key in settings() if key not in named and key.split(".")[0] not in named - {"limits"}}
    assert missing == set()
    # Each commented example must be valid when a user removes the `#`. Only the files that it names may be missing.
    for block in re.split(r"\n(?=#?[a-z-]+:)", text):
        lines = [line[1:] for line in block.split("\n") if re.match(r"#(  )?[a-z0-9-]+:", line)]
        if not lines:
            continue
        file = tmp_path / "roost.yaml"
        file.write_text("\n".join(lines) + "\n")
        output = subprocess.run([BINARY, "token", "--sub", "a", "--config", file], text=True, capture_output=True)
        assert "auth-secret-file is missing" in output.stderr or "tls" in lines[0] or "/etc/roost" in output.stderr, (lines, output.stderr)


def commands(file):
    """The shell commands in a document."""
    return re.findall(r"```sh\n(.*?)```", file.read_text(), re.DOTALL)


SINGLE, SHARE, CONFIGURE, USE, ADD_USER = commands(SYSTEMD / "README.md")


@pytest.fixture(scope="module")
def package(debian_package):
    return debian_package


@pytest.fixture(scope="module")
def sandbox(tmp_path_factory, package):
    sandbox = Sandbox(tmp_path_factory.mktemp("sandbox"), package)
    sandbox.run(debian.shorten_package_lists, sandbox.debian)
    yield sandbox
    sandbox.end()


@pytest.fixture(scope="module")
def system(sandbox):
    return sandbox.run(install_systemd, sandbox)


@pytest.fixture(scope="module")
def installed(sandbox, system, package):
    """A machine on which the README's commands for a single node have run."""
    machine = sandbox.run(Machine, sandbox, system, package)
    try:
        sandbox.run(machine.boot)
        machine.run(SINGLE)
        machine.run("roost pub hello 2 --ack stored")  # the first message is now on disk too
        machine.run("cp /etc/roost/roost.yaml original.yaml")
        yield machine
    finally:
        machine.end()


@pytest.fixture
def machine(installed):
    """The installed machine, with a running node that has the original configuration."""
    # `reset-failed` also resets the count of recent starts, which systemd limits.
    installed.run("""
        systemctl reset-failed roost
        if ! cmp --quiet original.yaml /etc/roost/roost.yaml; then
          cp original.yaml /etc/roost/roost.yaml
          systemctl stop roost
        fi
        systemctl start roost""")  # fmt: skip
    return installed


@pytest.fixture
def client(sandbox, machine):
    with closing(sandbox.run(Live, NODE)) as client:
        yield client


def has_its_data(machine):
    """Whether the node answers at once, and has the message that the README's commands published."""
    return machine.run("roost ready\nroost sub hello --since beginning --count 1").endswith("world\n")


def await_log(machine, text):
    """Waits until the latest process of the node has logged this text."""
    read = f"journalctl _PID={machine.show('ExecMainPID')}"
    eventually(f"the node logs {text}", lambda: text in machine.run(read))


@needs_containers
def test_the_commands_of_the_page_install_start_three_nodes_without_systemd(sandbox, package):
    install, read = commands(ROOT / "Sources/roost/Documentation.docc/Install.md")[:2]

    def body():
        root = Layer(sandbox.debian, sandbox.folder / "plain").root
        shutil.copy(package, root / "root")
        # The nodes end with the shell, which is the first process of its namespace. Swift's runtime crashes if
        # /proc belongs to another namespace.
        namespace = ["unshare", "--pid", "--fork", "--kill-child", f"--mount-proc={root}/proc"]
        enter = ["nsenter", "--net=/run/netns/node-1", *namespace, "chroot", root]
        assert shell(enter, install + read).endswith("world\n")

    sandbox.run(body)


@needs_containers
def test_the_commands_of_the_systemd_readme_create_a_cluster(sandbox, system, package):
    def body():
        machines = [Machine(sandbox, system, package, place) for place in sandbox.network.names]
        here = machines[0].address.rpartition(".")[0]
        for other in machines[1:]:
            machines[0].reach(other)
        with ExitStack() as stack:
            for machine in machines:
                stack.callback(machine.end)
                machine.boot()
            # An operator has tried a single node on the first machine. On the others, the package is only installed.
            machines[0].run(SINGLE)
            for machine in machines[1:]:
                machine.run(SINGLE.splitlines()[0])
                assert machine.show("ActiveState") == "inactive"
            machines[0].run(SHARE.replace("10.0.0", here))
            for machine in machines:
                machine.run(CONFIGURE.replace("me=10.0.0.1", f"me={machine.address}").replace("10.0.0", here))
            output = machines[1].run(USE.replace("10.0.0", here))
            assert output.count("  alive  ") == 3 and output.endswith("world\n"), output

    sandbox.run(body)


@needs_containers
def test_the_commands_of_the_systemd_readme_start_a_single_node_that_returns_after_a_boot(sandbox, machine):
    assert has_its_data(machine)
    machine.end()
    sandbox.run(machine.boot)
    assert has_its_data(machine)


@needs_containers
def test_the_node_runs_as_its_own_user_within_the_restrictions_of_the_unit(machine):
    def status(process):
        return dict(re.findall(r"^(\w+):\s*(.*)$", machine.run(f"cat /proc/{process}/status"), re.MULTILINE))

    process = machine.show("MainPID")
    node, systemd = status(process), status(1)
    assert machine.run(f"stat --format '%U:%G' /proc/{process}") == "roost:roost\n"
    assert machine.run("stat --format '%U:%G %a' /var/lib/roost") == "roost:roost 700\n"
    assert (int(node["CapBnd"], 16), node["NoNewPrivs"], node["Seccomp"]) == (0, "1", "2")
    # The host may have filters of its own, which systemd inherits.
    assert int(node["Seccomp_filters"]) > int(systemd["Seccomp_filters"])
    calls = machine.show("SystemCallFilter").split()
    assert "read" in calls and "mount" not in calls
    assert machine.run(f"findmnt --task {process} --noheadings --output VFS-OPTIONS --mountpoint /").startswith("ro,")

    files = 1_048_576
    assert machine.show("LimitNOFILE") == str(files)
    if not int(systemd["CapEff"], 16) >> CAP_SYS_RESOURCE & 1:  # then systemd cannot exceed the limit of the host
        files = min(files, resource.getrlimit(resource.RLIMIT_NOFILE)[1])
    assert re.search(rf"Max open files +{files} +{files} ", machine.run(f"cat /proc/{process}/limits"))


@needs_containers
def test_sql_and_a_backup_work_within_the_restrictions(machine, topic):
    process = machine.show("MainPID")
    machine.run(f"""roost topics create {topic}
        for amount in 1200 34; do roost pub {topic} '{{"amount": '$amount'}}' --ack stored; done""")  # fmt: skip
    assert "1234" in machine.run(f"""roost query 'SELECT sum(amount) FROM "{topic}"'""")
    machine.run("roost backup backup\nroost restore backup restored")
    assert machine.show("MainPID") == process


@needs_containers
@needs_openssl
def test_a_login_with_tls_works_within_the_restrictions(sandbox, machine, tmp_path):
    authority = Authority(tmp_path, "authority")
    certificate, key = authority.issue("node")
    machine.run(f"""
        cd /etc/roost
        echo '{certificate.read_text()}' >tls.crt
        echo '{key.read_text()}' >tls.key
        echo '{SECRET}' >secret
        roost user add bob --users-file users <<<'{PASSWORD}'
        chown root:roost tls.key secret users
        chmod 640 tls.key secret users
        sed --in-place -E 's/^#((tls-listen|(tls-certificate|tls-key|auth-secret|users)-file):)/\\1/' roost.yaml
        systemctl restart roost""")  # fmt: skip
    machine.run(f"{{ {ADD_USER} }} <<<'{PASSWORD}'")
    await_log(machine, "configuration reloaded")

    def login():
        with closing(http.client.HTTPSConnection("127.0.0.1", 6443, timeout=LIMIT, context=authority.context())) as tls:
            tls.request("POST", "/api/v1/auth/login", json.dumps({"username": "ann", "password": PASSWORD}))
            return json.load(tls.getresponse())

    answer = sandbox.run(login)
    assert answer.get("data", {}).get("token"), answer


@needs_containers
def test_a_reload_keeps_connections(machine, client, topic):
    client.create(topic)
    client.subscribe(topic)
    machine.run("systemctl reload roost")
    await_log(machine, "configuration reloaded")
    machine.run(f"roost pub {topic} 7")
    assert client.event()["data"] == 7


@needs_containers
def test_a_killed_node_is_restarted_with_its_data(machine):
    process = machine.show("MainPID")
    machine.run(f"kill -KILL {process}")
    eventually("systemd starts another process", lambda: machine.show("MainPID") not in ("0", process))
    eventually("the node is ready", lambda: machine.show("ActiveState") == "active")
    assert has_its_data(machine)


@needs_containers
def test_an_invalid_configuration_fails_the_start_and_is_not_tried_again(machine):
    machine.run("echo 'replicas: many' >>/etc/roost/roost.yaml")
    assert "exit code 1" in machine.run("systemctl restart roost || echo exit code $?")
    # A unit that systemd will restart is in the state `activating`.
    assert [machine.show(name) for name in ("ActiveState", "ExecMainStatus", "NRestarts")] == ["failed", "78", "0"]
    await_log(machine, "replicas")


@needs_containers
def test_a_stop_is_clean(machine, client):
    machine.run("systemctl stop roost")
    assert [machine.show(name) for name in ("ActiveState", "Result", "ExecMainStatus")] == ["inactive", "success", "0"]
    with pytest.raises(Gone) as closed:
        client.event()
    assert closed.value.code == 1012  # service restart


@needs_containers
def test_an_upgrade_restarts_the_node(machine):
    process = machine.show("MainPID")
    machine.run("dpkg --install roost_*.deb")
    assert machine.show("MainPID") not in ("0", process) and has_its_data(machine)


@needs_containers
def test_an_upgrade_completes_and_warns_if_the_node_does_not_start(machine):
    machine.run("echo 'replicas: many' >>/etc/roost/roost.yaml")
    assert "journalctl --unit roost" in machine.run("dpkg --install roost_*.deb")


@needs_containers
def test_a_removal_stops_the_node_and_keeps_the_data(machine):
    process = machine.show("MainPID")
    machine.run("dpkg --purge roost")
    machine.run(f"test ! -e /proc/{process}")
    assert machine.show("LoadState") == "not-found"
    assert machine.run("find /etc/systemd -name 'roost*'") == ""
    machine.run("dpkg --install roost_*.deb\nsystemctl enable --now roost")
    assert has_its_data(machine)

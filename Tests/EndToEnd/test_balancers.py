"""Runs three nodes with users and roles behind HAProxy and nginx, with the files of Cluster/haproxy and
Cluster/nginx."""

import http.client
import itertools
import json
import os
import random
import secrets
import shutil
import socket
import ssl
import subprocess
import threading
from contextlib import closing

import pytest

from certificates import Authority
from cluster import BINARY, LIMIT, ROOT, Cluster, Node, eventually, free_port
from javascript import needs_chromium
from live import Live, Refused
from mqtt import Packets
from test_console import Console
from test_disk_trouble import SOURCE, Disk
from test_rolling_restart import OLD, Load, await_caught_up
from tokens import PASSWORD, SECRET, token

FOLDER = ROOT / "Cluster"
# The configuration files use the addresses 10.0.0.1 to 10.0.0.3. The test replaces them with loopback addresses that no
# other test uses.
NETWORK = f"127.{random.SystemRandom().randint(1, 250)}.{random.SystemRandom().randint(1, 250)}."


def command(name):
    return shutil.which(name) or shutil.which(name, path="/usr/sbin")


def adapted(file, changes):
    """Returns a file of the folder Cluster with the given replacements. Each replaced text must be in the file."""
    text = (FOLDER / file).read_text()
    for before, after in changes.items():
        assert before in text, f"{file} does not contain {before}"
        text = text.replace(before, after)
    return text


class Configured(Node):
    """A node that gets all its settings from the configuration file in Cluster/haproxy."""

    def __init__(self, number, folder):
        super().__init__(f"node-{number}", folder)
        others = ", ".join(f"{NETWORK}{other}:7336" for other in (1, 2, 3) if other != number)
        text = adapted("haproxy/roost.yaml", {
            "10.0.0.10": "127.0.0.1", "/var/lib/roost": str(self.data), "/etc/roost": str(folder),
            "join: [10.0.0.2:7336, 10.0.0.3:7336]": f"join: [{others}]",
            "10.0.0.1:": f"{NETWORK}{number}:", "node-1": self.name,
        })  # fmt: skip
        self.file = folder / f"{self.name}.yaml"
        self.file.write_text(text)
        self.front = f"{NETWORK}{number}:6336"
        self.environment = {}

    def command(self):
        return [str(BINARY), "serve", "--config", str(self.file)]


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    """Three nodes with two users: ann is an editor, bob is a reader. The disk of the third node can be made to fail."""
    cluster = Cluster(0)
    (cluster.folder / "secret").write_text(SECRET)
    (cluster.folder / "secret").chmod(0o600)
    for name, role in (("ann", "editor"), ("bob", "reader")):
        add = [BINARY, "user", "add", name, "--role", role, "--users-file", cluster.folder / "users"]
        subprocess.run(add, input=f"{PASSWORD}\n", text=True, check=True, capture_output=True)
    cluster.nodes = [Configured(number, cluster.folder) for number in (1, 2, 3)]
    for node in cluster:
        node.token = token("root", roles=["admin"])
    if shutil.which("cc"):
        library = tmp_path_factory.mktemp("faults") / "disk.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-o", library, SOURCE, "-ldl"], check=True)
        settings = cluster[2].environment
        cluster.disk = Disk(cluster[2], cluster.folder, library)
        cluster[2].environment |= settings
    with cluster:
        yield cluster


class Proxy:
    """A proxy in front of the nodes, and a client of this proxy."""

    def __init__(self, folder):
        self.folder = folder
        self.plain, self.port = free_port(), free_port()
        self.front = f"127.0.0.1:{self.port}"
        self.url = f"wss://{self.front}"
        self.authority = Authority(folder, "authority")
        self.certificate, self.key = self.authority.issue("proxy")
        self.processes = []
        self.start()
        eventually("the proxy answers", self.answers)

    def run(self, *words):
        with (self.folder / "log").open("ab") as log:
            self.processes.append(subprocess.Popen([*map(str, words)], stdout=log, stderr=log))

    def end(self):
        for process in reversed(self.processes):
            process.terminate()
            process.wait(LIMIT)

    def answers(self):
        for process in self.processes:
            assert process.poll() is None, (self.folder / "log").read_text()
        try:
            return self.ask("GET", "/healthz")[0] == 200
        except OSError:
            return False

    def ask(self, method, path, body=None, token=None, source="127.0.0.1", headers=None):
        """Sends an HTTPS request on a new connection. Returns the status, and the parsed JSON or None."""
        client = http.client.HTTPSConnection(
            "127.0.0.1", self.port, timeout=LIMIT, context=self.authority.context(), source_address=(source, 0)
        )
        headers = {"Host": "roost.example"} | ({"Authorization": f"Bearer {token}"} if token else {}) | (headers or {})
        try:
            client.request(method, path, None if body is None else json.dumps(body), headers)
            answer = client.getresponse()
            text = answer.read()
            return answer.status, json.loads(text) if "json" in answer.headers.get("Content-Type", "") else None
        finally:
            client.close()

    def log_in(self, user, password=PASSWORD, source="127.0.0.1", query=""):
        return self.ask("POST", f"/api/v1/auth/login{query}", {"username": user, "password": password}, source=source)

    def connect_client(self, token):
        # With TLS 1.3, the session tickets arrive after the handshake. One thread reads them while another writes the
        # request. Python's TLS then loses the request, about once in a few hundred runs.
        return Live(self, token, ssl=self.authority.context(ssl.TLSVersion.TLSv1_2))

    def live(self, token):
        return closing(self.connect_client(token))

    def places(self, token, count=6):
        """Opens `count` WebSockets through the proxy, and returns the nodes that they reached."""
        found = set()
        for _ in range(count):
            with self.live(token) as client:
                found.add(client.session["data"]["node"])
        return found


class HAProxy(Proxy):
    def start(self):
        pem, self.socket = self.folder / "roost.pem", self.folder / "admin.sock"
        pem.write_text(self.certificate.read_text() + self.key.read_text())
        self.mqtt = free_port()
        changes = {
            "bind :8883": f"bind 127.0.0.1:{self.mqtt}",
            "bind :80": f"bind 127.0.0.1:{self.plain}", "bind :443": f"bind 127.0.0.1:{self.port}",
            "/etc/haproxy/roost.pem": str(pem), "/run/haproxy/admin.sock": str(self.socket), "10.0.0.": NETWORK,
        }  # fmt: skip
        if os.getuid() != 0:  # only root can change the user
            changes |= {"    user haproxy\n": "", "    group haproxy\n": ""}
        file = self.folder / "haproxy.cfg"
        file.write_text(adapted("haproxy/haproxy.cfg", changes))
        self.run(command("haproxy"), "-db", "-f", file)

    def tell(self, words):
        with socket.socket(socket.AF_UNIX) as admin:
            admin.settimeout(LIMIT)
            admin.connect(str(self.socket))
            admin.sendall(f"{words}\n".encode())
            return b"".join(iter(lambda: admin.recv(65_536), b"")).decode()

    def drain(self, node):
        self.tell(f"set server nodes/{node.name} state drain")

    def undrain(self, node):
        self.tell(f"set server nodes/{node.name} state ready")

    def uses(self, node):
        line = next(line for line in self.tell("show stat").splitlines() if line.startswith(f"nodes,{node.name},"))
        return line.split(",")[17] == "UP"


class Nginx(Proxy):
    def start(self):
        self.nodes = self.folder / "nodes.conf"
        self.nodes.write_text(adapted("nginx/nodes.conf", {"10.0.0.": NETWORK}))
        (self.folder / "roost.conf").write_text(adapted("nginx/roost.conf", {
            "listen 80;": f"listen 127.0.0.1:{self.plain};", "listen 443 ": f"listen 127.0.0.1:{self.port} ",
            "/etc/nginx/roost/tls.crt": str(self.certificate), "/etc/nginx/roost/tls.key": str(self.key),
            "/etc/nginx/roost/nodes.conf": str(self.nodes), "10.0.0.": NETWORK,
        }))  # fmt: skip
        # The parts of Debian's nginx.conf that include this file, with the folders of this test.
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        places = "".join(f"    {kind}_temp_path {self.folder}/{kind};\n" for kind in kinds)
        file, pid = self.folder / "nginx.conf", self.folder / "pid"
        file.write_text(
            f"daemon off;\npid {pid};\nerror_log stderr;\n{'user root;' if os.getuid() == 0 else ''}\nevents {{ }}\n"
            f"http {{\n    access_log off;\n{places}    include {self.folder}/roost.conf;\n}}\n"
        )
        self.run(command("nginx"), "-p", self.folder, "-c", file)
        eventually("nginx runs", lambda: pid.exists() and pid.read_text())
        self.run(FOLDER / "nginx/check-nodes", self.nodes, pid)

    def edit(self, before, after):
        """Edits the list of nodes and reloads nginx, as an operator does."""
        self.nodes.write_text(self.nodes.read_text().replace(before, after))
        self.processes[0].send_signal(1)

    def drain(self, node):
        self.edit(f"server {node.front}", f"#server {node.front}")

    def undrain(self, node):
        self.edit(f"#server {node.front}", f"server {node.front}")

    def uses(self, node):
        line = next(line for line in self.nodes.read_text().splitlines() if f"server {node.front} " in line)
        return line.startswith("server ") and not line.endswith(" down;")


@pytest.fixture(scope="module", params=[HAProxy, Nginx], ids=["haproxy", "nginx"])
def proxy(request, nodes, tmp_path_factory):
    name = request.param.__name__.lower()
    missing = [each for each in (name, "openssl", "curl") if command(each) is None]
    if missing:
        pytest.skip(f"{' and '.join(missing)} missing (Debian: haproxy, nginx-light, openssl, curl)")
    proxy = request.param(tmp_path_factory.mktemp(name))
    yield proxy
    proxy.end()


class Requests(threading.Thread):
    """Requests the list of topics in a loop, and records all responses that are not 200."""

    def __init__(self, proxy, token):
        super().__init__(daemon=True)
        self.proxy, self.token = proxy, token
        self.count, self.failures, self.over = 0, [], threading.Event()

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.over.set()
        self.join(LIMIT)

    def run(self):
        while not self.over.wait(0.02):
            try:
                status = self.proxy.ask("GET", "/api/v1/topics", token=self.token)[0]
            except OSError as error:
                status = repr(error)
            self.count += 1
            if status != 200:
                self.failures.append(status)


@pytest.mark.parametrize("proxy", [HAProxy], ids=["haproxy"], indirect=True)
def test_mqtt_clients_connect_through_the_proxy(proxy):
    plain = socket.create_connection(("127.0.0.1", proxy.mqtt), LIMIT)
    with proxy.authority.context().wrap_socket(plain, server_hostname="127.0.0.1") as client:
        client.sendall(Packets(4).connect("device", user="bob", password=token("bob", roles=["reader"])))
        assert client.recv(4) == b"\x20\x02\x00\x00"  # CONNACK: accepted


def test_users_can_do_only_what_their_roles_allow(proxy, nodes):
    plain = http.client.HTTPConnection("127.0.0.1", proxy.plain, timeout=LIMIT)
    plain.request("GET", "/chat", headers={"Host": "roost.example"})
    answer = plain.getresponse()
    assert (answer.status, answer.headers["Location"]) == (308, "https://roost.example/chat")
    plain.close()
    assert proxy.ask("GET", "/")[0] == 200
    for path in ("/metrics", "/metrics/", "//metrics", "/metrics//?a"):
        assert proxy.ask("GET", path)[0] == 404, path
    assert proxy.ask("GET", "*://x/metrics")[0] == 400
    assert proxy.ask("GET", "/api/v1/topics")[0] == 401

    ann, bob = (proxy.log_in(name)[1]["data"]["token"] for name in ("ann", "bob"))
    topic = f"news/{secrets.token_hex(4)}"
    with proxy.live(ann) as writer, proxy.live(bob) as reader:
        writer.create(topic)
        nodes.await_equal_vectors()
        reader.subscribe(topic)
        writer.replicate(topic, {"n": 1})
        assert reader.event()["data"] == {"n": 1}
        with pytest.raises(Refused) as refused:
            reader.publish(topic, {"n": 2})
        assert refused.value.code == "PERMISSION_DENIED"


@needs_chromium
def test_the_console_reaches_every_node_through_the_proxy(proxy, nodes, connect_client, browser):
    clients = [connect_client(node, token(f"at-{node.name}", roles=["reader"])) for node in nodes]
    browser.accept_any_certificate()
    console = Console(browser, proxy, nodes[0].token, scheme="https")
    eventually("every node shows its free disk space", lambda: [row[4][-2:] for row in console.cells()] == ["iB"] * 3)
    assert "load balancer" not in browser.text()
    for node, client in zip(nodes, clients):
        client.ask("list-topic")
        console.go(f"connections?user=at-{node.name}")
        console.await_rows(1, f"at-{node.name}")
        assert console.cells()[0][1] == node.name
        console.press("Disconnect")
        console.see("The client can reconnect")
        console.press("Disconnect")
        assert client.expect_close() == 1008
    console.go("cluster")
    console.press("Download a backup")
    console.see("Downloaded")
    assert nodes[1].call("POST", "/api/v1/cluster/drain")[0] == 200
    eventually("the proxy notices the drain", lambda: not proxy.uses(nodes[1]))
    console.press("Undrain")
    eventually("the proxy uses the node again", lambda: proxy.uses(nodes[1]))
    assert browser.trouble == []


def test_wrong_passwords_slow_down_only_the_client_that_sends_them(proxy):
    source = f"127.0.1.{random.randint(2, 250)}"
    one_node = "?node=node-1"  # each node counts failures by itself
    for _ in range(40):
        if proxy.log_in("ann", "wrong", source, one_node)[0] == 429:
            break
    else:
        pytest.fail("no login was answered with 429")
    assert proxy.log_in("ann", PASSWORD, "127.0.2.1", one_node)[0] == 200


def test_requests_that_fail_in_the_proxy_do_not_take_nodes_out_of_service(proxy, nodes):
    # Nodes echo this origin, which makes the head of their response too large for nginx.
    host = "a" * 5_000
    for _ in range(5):
        for _ in nodes:
            proxy.ask("GET", "/events?topic=news/a", headers={"Host": host, "Origin": f"https://{host}"})
        assert proxy.ask("GET", "/api/v1/topics", token=token("bob", roles=["reader"]))[0] == 200


def test_requests_succeed_while_nodes_are_drained_killed_and_restarted(proxy, nodes):
    ann = token("ann", roles=["editor"])
    names = {node.name for node in nodes}
    eventually("every node is used", lambda: all(proxy.uses(node) for node in nodes))
    with Requests(proxy, ann) as requests:
        with proxy.live(ann) as client:
            mine = next(node for node in nodes if node.name == client.session["data"]["node"])
            proxy.drain(mine)
            others = names - {mine.name}
            eventually("new clients connect to the other nodes", lambda: proxy.places(ann) == others)
            client.ask("list-topic")
            assert mine.stop() == 0
            assert client.expect_close() == 1012
        mine.start()
        proxy.undrain(mine)
        eventually("new clients connect to all nodes", lambda: proxy.places(ann) == names)
        # The operator does not tell the proxy about the next two outages.
        killed, stopped = (node for node in nodes if node is not mine)
        killed.kill()
        assert proxy.places(ann) <= names - {killed.name}
        eventually("the proxy stops using it", lambda: not proxy.uses(killed))
        killed.start()
        eventually("the proxy uses it again", lambda: proxy.uses(killed))
        assert stopped.stop() == 0
        stopped.start()
        eventually("the proxy uses it again", lambda: proxy.uses(stopped))
    assert requests.count > 0 and requests.failures == []


def test_a_rolling_upgrade_under_load_neither_loses_nor_repeats_messages(proxy, nodes):
    """Clients know only the proxy. All nodes start with the previous version of the cluster protocol, and are upgraded
    one by one."""
    root = token("root", roles=["admin"])

    def stop_idle(node):
        assert node.stop() == 0, node.tail()

    def restart(node, environment, stop):
        await_caught_up(nodes[0])
        proxy.drain(node)
        stop(node)
        node.environment = environment
        node.start()
        proxy.undrain(node)
        nodes.await_members(3)
        eventually("the proxy uses it", lambda: proxy.uses(node))

    settings = [node.environment for node in nodes]
    for node, own in zip(nodes, settings, strict=True):
        restart(node, own | OLD, stop_idle)
    load = Load(nodes, f"news/{secrets.token_hex(4)}", [proxy], lambda proxy: proxy.connect_client(root))
    load.await_more()
    for node, own in zip(nodes, settings, strict=True):
        restart(node, own, load.stop_node)
        load.await_more()
    load.finish()
    assert sum(each.moves for each in load.subscribers) >= 3, "every subscriber was connected to a node that stopped"


@pytest.mark.skipif(not shutil.which("cc"), reason="simulating disk faults needs a C compiler (cc)")
def test_a_node_with_a_full_disk_gets_clients_only_if_it_is_the_last_one(proxy, nodes):
    full, root = nodes[2], token("root", roles=["admin"])
    topic = f"news/{secrets.token_hex(4)}"
    path = f"/api/v1/topics/{topic}/messages"
    numbers = itertools.count()

    def publish(front):
        return front("POST", path, {"message": next(numbers)}, root)[0]

    assert proxy.ask("POST", "/api/v1/topics", {"name": topic}, root)[0] == 201
    nodes.await_equal_vectors()
    nodes.disk.set_fault("full")
    try:
        eventually("the full node refuses messages", lambda: publish(full.call) == 503)
        eventually("the proxy stops using it", lambda: not proxy.uses(full))
        # nginx may still forward requests that it started before its list of nodes changed.
        eventually("all messages are accepted", lambda: {publish(proxy.ask) for _ in range(20)} == {201})
        for node in nodes.nodes[:2]:
            node.kill()
        eventually("stored messages can be read", lambda: proxy.ask("GET", path, token=root)[0] == 200)
        eventually("the full node answers publishes", lambda: publish(proxy.ask) == 503)
    finally:
        nodes.disk.set_fault("ok")
        for node in nodes.nodes[:2]:
            if node.process.poll() is not None:
                node.start()
        nodes.await_members(3)

"""Tests TLS: versions, reloading certificates, client certificates, security headers, and the `roost` command."""

import json
import os
import shutil
import signal
import socket
import ssl
import subprocess
import urllib.error
import urllib.request

import pytest

from certificates import Authority, needs_openssl
from cluster import BINARY, LIMIT, Cluster, eventually, free_port
from live import connect
from tokens import auth_flags, token

pytestmark = needs_openssl


class Secure:
    """A node with TLS, and the authority that its clients trust."""

    def __init__(self, folder, *flags, **options):
        self.authority = Authority(folder, "authority")
        self.certificate, self.key = folder / "node.pem", folder / "node.key"
        self.use(self.authority.issue("first", "first"))
        self.address = f"127.0.0.1:{free_port()}"
        self.cluster = Cluster(
            1, "--tls-listen", self.address, "--tls-certificate-file", str(self.certificate),
            "--tls-key-file", str(self.key), *flags, **options,
        )  # fmt: skip
        self.node = self.cluster[0]

    def use(self, pair):
        for source, target in zip(pair, (self.certificate, self.key)):
            shutil.copy(source, target)
        self.key.chmod(0o600)

    def reload(self):
        """Sends SIGHUP, and waits until the node has logged the result."""
        before = self._said()
        self.node.process.send_signal(signal.SIGHUP)
        eventually("the node answers SIGHUP", lambda: self._said() > before)

    def _said(self):
        log = self.node.log.read_text()
        return log.count("configuration reloaded") + log.count("was not reloaded")

    def live(self, context=None):
        return connect(f"wss://{self.address}/live", ssl=context or self.authority.context())

    def open(self, path, context=None):
        return urllib.request.urlopen(
            f"https://{self.address}{path}", timeout=LIMIT, context=context or self.authority.context()
        )

    def shown(self):
        """The subject of the certificate that the node currently uses."""
        host, port = self.address.split(":")
        with socket.create_connection((host, int(port)), timeout=LIMIT) as plain:
            with self.authority.context().wrap_socket(plain, server_hostname=host) as secure:
                return dict(pair[0] for pair in secure.getpeercert()["subject"])["commonName"]


def ask(socket, ident, method, **attributes):
    socket.send(json.dumps({"id": ident, "method": method, "attributes": attributes}))
    while True:
        frame = json.loads(socket.recv(LIMIT))
        if frame.get("id") == ident:
            assert frame["ok"], json.dumps(frame)
            return frame["data"]


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    secure = Secure(tmp_path_factory.mktemp("tls"))
    with secure.cluster:
        yield secure


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_tls_1_2_and_1_3_work_for_http_and_websockets(secure, version):
    context = secure.authority.context(version)
    with secure.open("/healthz", context) as answer:
        assert answer.status == 200
    with secure.live(context) as socket:
        assert json.loads(socket.recv(LIMIT))["type"] == "session"
        assert socket.socket.version() == {ssl.TLSVersion.TLSv1_2: "TLSv1.2", ssl.TLSVersion.TLSv1_3: "TLSv1.3"}[version]


def test_an_upgrade_can_follow_other_requests_on_the_same_connection(secure):
    host, port = secure.address.split(":")
    with socket.create_connection((host, int(port)), timeout=LIMIT) as plain:
        with secure.authority.context().wrap_socket(plain, server_hostname=host) as tls:
            tls.sendall(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n" * 2 + UPGRADE)
            seen = b""
            while b'"type":"session"' not in seen:
                part = tls.recv(65_536)
                assert part, seen
                seen += part
            assert seen.count(b"HTTP/1.1 200 ") == 2 and seen.index(b"HTTP/1.1 101 ") > seen.rindex(b"ok\n")


UPGRADE = (
    b"GET /live HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
)


def test_a_certificate_can_be_replaced_without_closing_connections(secure):
    assert secure.shown() == "first"
    with secure.live() as held:
        assert json.loads(held.recv(LIMIT))["type"] == "session"
        ask(held, "1", "create-topic", topicName="reload")
        secure.use(secure.authority.issue("second", "second"))
        secure.reload()
        assert secure.shown() == "second"
        ask(held, "2", "publish", topicName="reload", message=1)

        secure.certificate.write_text("no certificate")
        secure.reload()
        assert str(secure.certificate) in secure.node.tail(5)
        assert secure.shown() == "second"

        secure.use((secure.authority.issue("third", "third")[0], secure.authority.issue("other", "other")[1]))
        secure.reload()
        assert "does not belong to" in secure.node.tail(5)
        assert secure.shown() == "second"
        ask(held, "3", "publish", topicName="reload", message=2)
        secure.use(secure.authority.issue("fourth", "first"))
        secure.reload()
        assert secure.shown() == "first"


def test_responses_have_security_headers(secure):
    with secure.open("/") as answer:
        assert answer.headers["Strict-Transport-Security"].startswith("max-age=")
        assert "frame-ancestors 'none'" in answer.headers["Content-Security-Policy"]
        assert answer.headers["X-Frame-Options"] == "DENY"
        assert answer.headers["X-Content-Type-Options"] == "nosniff"
        assert answer.headers["Referrer-Policy"] == "no-referrer"
    with urllib.request.urlopen(f"http://{secure.node.front}/metrics", timeout=LIMIT) as answer:
        assert answer.headers["Strict-Transport-Security"] is None
        assert "default-src 'none'" in answer.headers["Content-Security-Policy"]


@pytest.mark.parametrize("forwarded", [None, "https", "http, HTTPS"])
def test_a_page_without_tls_cannot_use_the_cookie_over_tls(tmp_path, forwarded):
    secure = Secure(tmp_path, *auth_flags(tmp_path), token=token("root", ["admin"]))
    host, suffix, context = secure.address, "s", secure.authority.context()
    if forwarded:
        host, suffix, context = secure.node.front, "", None

    def headers(scheme):
        fields = {"Origin": f"{scheme}://roost.example", "Cookie": f"token={token('ann', ['user'])}"}
        return fields | ({"X-Forwarded-Proto": forwarded} if forwarded else {})

    def list_over_http(scheme):
        fields = headers(scheme) | {"Host": "roost.example"}
        request = urllib.request.Request(f"http{suffix}://{host}/api/v1/topics", headers=fields)
        urllib.request.urlopen(request, timeout=LIMIT, context=context).close()

    def list_over_websocket(scheme):
        wire = socket.create_connection(tuple(host.split(":")), LIMIT)
        options = {"sock": wire, "ssl": context, "server_hostname": "127.0.0.1", "additional_headers": headers(scheme)}
        with connect(f"ws{suffix}://roost.example/live", **options) as client:
            ask(client, "1", "list-topic")

    with secure.cluster:
        list_over_http("https")
        list_over_websocket("https")
        with pytest.raises(urllib.error.HTTPError, match="403"):
            list_over_http("http")
        with pytest.raises(AssertionError, match="AUTH_REQUIRED"):
            list_over_websocket("http")


def test_the_command_line_trusts_the_given_certificate_authority(secure):
    def roost(*arguments, command=("topics", "list"), **environment):
        return subprocess.run(
            [str(BINARY), *command, "--url", f"https://{secure.address}", *arguments],
            capture_output=True, text=True, timeout=LIMIT, env={**os.environ, **environment},
        )  # fmt: skip

    assert roost("--ca-file", str(secure.authority.certificate)).returncode == 0
    assert roost(ROOST_CA_FILE=str(secure.authority.certificate)).returncode == 0
    publish = ("pub", "tls", "1", "--create")
    assert roost("--ca-file", str(secure.authority.certificate), command=publish).returncode == 0
    for command in (("topics", "list"), publish):
        distrusted = roost(command=command)
        assert distrusted.returncode == 69
        assert "not trusted" in distrusted.stderr and ".swift" not in distrusted.stderr
        assert "/" not in distrusted.stderr.split("; ")[-1]
        missing = roost("--ca-file", "/nowhere.pem", command=command)
        assert missing.returncode == 78 and "/nowhere.pem" in missing.stderr


def refused(secure, context):
    """Whether the node refuses a client with this context. With TLS 1.3, the client only notices when it reads."""
    try:
        with secure.open("/healthz", context) as answer:
            return answer.status != 200
    except (OSError, urllib.error.URLError):
        return True


def test_client_certificates_can_be_required_or_optional(tmp_path):
    clients = Authority(tmp_path, "clients")
    strangers = Authority(tmp_path, "strangers")
    good, bad = clients.issue("good", "good"), strangers.issue("bad", "bad")
    for mode, missing_is_refused in [("required", True), ("optional", False)]:
        folder = tmp_path / mode
        folder.mkdir()
        secure = Secure(folder, "--tls-client-ca-file", str(clients.certificate), "--tls-client-auth", mode)
        with secure.cluster:
            for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
                assert not refused(secure, secure.authority.context(version, good))
                assert refused(secure, secure.authority.context(version, bad))
                assert refused(secure, secure.authority.context(version)) == missing_is_refused
            with secure.live(secure.authority.context(pair=good)) as socket:
                assert json.loads(socket.recv(LIMIT))["type"] == "session"


def test_the_minimum_tls_version_can_be_configured(tmp_path):
    secure = Secure(tmp_path, "--tls-min-version", "1.3")
    with secure.cluster:
        assert not refused(secure, secure.authority.context(ssl.TLSVersion.TLSv1_3))
        assert refused(secure, secure.authority.context(ssl.TLSVersion.TLSv1_2))


def test_invalid_settings_are_named_and_give_exit_code_78(tmp_path):
    certificate, key = Authority(tmp_path, "authority").issue("node")
    (tmp_path / "broken.pem").write_text("no certificate")
    for flags, words in [
        (["--tls-client-auth", "required"], "tls-client-ca-file is missing"),
        (["--tls-client-auth", "maybe"], "none, optional or required"),
        (["--tls-min-version", "1.1"], "1.2 or 1.3"),
        (["--tls-certificate-file", str(tmp_path / "broken.pem")], str(tmp_path / "broken.pem")),
        (["--auth-secret-file", str(tmp_path / "missing")], str(tmp_path / "missing")),
    ]:
        given = ["--tls-listen", f"127.0.0.1:{free_port()}", "--tls-certificate-file", str(certificate),
                 "--tls-key-file", str(key), "--listen", f"127.0.0.1:{free_port()}",
                 "--gossip", f"127.0.0.1:{free_port()}", "--bus", f"127.0.0.1:{free_port()}",
                 "--data", str(tmp_path / "data")]  # fmt: skip
        if flags[0] == "--tls-certificate-file":
            given[3] = flags[1]
        else:
            given += flags
        ended = subprocess.run([str(BINARY), "serve", *given], capture_output=True, text=True, timeout=LIMIT)
        assert ended.returncode == 78 and words in ended.stderr, f"{flags}: {ended.returncode} {ended.stderr}"


def test_a_reload_applies_access_settings_and_lists_those_that_need_a_restart(tmp_path):
    secure = Secure(tmp_path)
    secret = tmp_path / "secret"
    secret.write_text("0123456789abcdef0123456789abcdef")
    secret.chmod(0o644)
    file = tmp_path / "roost.yaml"
    file.write_text(f"auth-secret-file: {secret}\n")
    secure.node.flags += ["--config", str(file)]
    node = secure.node.start()
    try:
        assert "every user of this machine can read" in secure.node.log.read_text()
        assert secure.node.call("GET", "/api/v1/topics")[0] == 401
        file.write_text(f"auth-secret-file: {secret}\nanonymous: admin\nloops: 7\n")
        secure.reload()
        assert secure.node.call("GET", "/api/v1/topics")[0] == 200
        # The node logs this warning after the result of the reload.
        eventually("the node warns", lambda: "need a restart" in secure.node.tail(5))
        assert "loops" in secure.node.tail(5)
        file.write_text(f"auth-secret-file: {secret}\nlops: 7\n")
        secure.reload()
        assert "did you mean" in secure.node.tail(5) and "loops" in secure.node.tail(5)
        assert secure.node.call("GET", "/api/v1/topics")[0] == 200
    finally:
        node.end()

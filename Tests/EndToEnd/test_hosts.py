"""Tests the protection against DNS rebinding. A node without authentication answers only if the Host header is an IP
address, or one of its own names."""

import contextlib
import json
import urllib.parse
from pathlib import Path

import pytest
from websockets.exceptions import ConnectionClosed

import centrifugo
from cluster import LIMIT, Cluster
from crowd import connection, response, upgrade
from live import connect
from tokens import auth_flags, token

ROUTES = json.loads((Path(__file__).parents[2] / "Sources/Assets/openapi.json").read_text())["paths"]
# Routes that give everybody the same response and change nothing.
OPEN = {"/healthz", "/readyz", "/metrics", "/openapi.json"}
# The login is protected by a password.
LOGIN = "/api/v1/auth/login"
ENDPOINTS = [
    "/live", "/ws", "/ws/chat/", "/ws/streams/", "/graphql/ws", "/api/v1/stream", "/api/v1/metrics/stream",
    "/api/v1/documents/collections/t/watch", "/api/v1/environments/e/proxy/api/ws/v2/sql/execute",
    "/connection/websocket", "/app/app-key?protocol=7",
]  # fmt: skip


def ask(node, host, method="GET", path="/api/v1/topics", *lines):
    body = b"{}" if method in ("POST", "PUT") else b""
    fields = [f"Host: {host}", "Connection: close", "Content-Type: application/json", f"Content-Length: {len(body)}"]
    head = "\r\n".join([f"{method} {path} HTTP/1.1", *fields, *lines, "", ""])
    return response(node, head.encode() + body)


def port(node):
    return node.front.split(":")[1]


def test_dns_rebinding_is_refused_on_every_route(node):
    """An attacker points evil.example to this node. For a browser, the attacker's page and the node then have the same
    origin, so `Origin` and `Host` agree."""
    host = f"evil.example:{port(node)}"
    for path, methods in ROUTES.items():
        if path in OPEN or path == LOGIN:
            continue
        for method in methods.keys() & {"get", "post", "put", "delete"}:
            # Browsers send no Origin header with GET requests to the same origin.
            for lines in ([], [f"Origin: http://{host}"]):
                path = path.replace("{", "").replace("}", "")
                status, _, body = ask(node, host, method.upper(), path, *lines)
                assert status == 403 and b"evil.example" in body, (method, path, lines, status, body)
                assert b"hosts" in body, "the error names the setting"


def test_a_page_cannot_delete_a_topic_by_dns_rebinding(node):
    host = f"evil.example:{port(node)}"
    assert node.call("POST", "/api/v1/topics", {"name": "precious"})[0] == 201
    assert ask(node, host, "DELETE", "/api/v1/topics/precious", f"Origin: http://{host}")[0] == 403
    assert node.call("GET", "/api/v1/topics/precious")[0] == 200


@pytest.mark.parametrize("path", ENDPOINTS)
def test_dns_rebinding_is_refused_for_websockets(node, path):
    host = f"evil.example:{port(node)}"
    for lines in ([], [f"Origin: http://{host}"]):
        status, _, body = response(node, upgrade(node, path, f"Host: {host}", *lines))
        assert status == 403 and b"hosts" in body, (status, body)


def status_of(node, request):
    """Returns the status without waiting for the end of the response."""
    with connection(node) as wire, wire.makefile("rb") as stream:
        wire.sendall(request)
        return int(stream.readline().split()[1])


def event_stream(host, *lines):
    """A request that connects to Centrifugo's event stream without a token."""
    path = f"/connection/uni_sse?cf_connect={urllib.parse.quote('{}')}"
    return "\r\n".join([f"GET {path} HTTP/1.1", f"Host: {host}", *lines, "", ""]).encode()


@pytest.mark.parametrize("junk", ["Cookie: token=x", "Authorization: Bearer x"])
def test_invalid_credentials_do_not_turn_off_the_host_check(node, junk):
    host = f"evil.example:{port(node)}"
    lines = [f"Origin: http://{host}", junk]
    statuses = {path: status_of(node, upgrade(node, path, f"Host: {host}", *lines)) for path in ENDPOINTS}
    assert statuses == dict.fromkeys(ENDPOINTS, 403)
    assert status_of(node, event_stream(host, *lines)) == 403
    assert ask(node, host, "GET", "/api/v1/topics", *lines)[0] == 403


@pytest.mark.parametrize(
    "host, status", [("127.0.0.2", 200), ("[::1]", 200), ("localhost", 200), ("127.0.0.-0", 403), ("127.0.0.+1", 403)]
)
def test_a_name_that_resembles_a_loopback_address_is_not_a_trusted_origin(node, host, status):
    assert ask(node, node.front, "GET", "/api/v1/topics", f"Origin: http://{host}:3000")[0] == status


def test_another_site_cannot_tell_which_topics_exist_from_requests_without_an_origin(node):
    def statuses(site):
        paths = ["/api/v1/topics/present", "/api/v1/topics/absent"]
        return [ask(node, node.front, "GET", path, f"Sec-Fetch-Site: {site}")[0] for path in paths]

    assert node.call("POST", "/api/v1/topics", {"name": "present"})[0] == 201
    assert (statuses("same-origin"), statuses("cross-site")) == ([200, 404], [403, 403])


def test_an_open_node_ignores_the_cookie_of_another_application(node):
    assert ask(node, node.front, "GET", "/api/v1/topics", f"Origin: http://{node.front}", "Cookie: token=x")[0] == 200


@pytest.mark.parametrize("settings", ["", "anonymous: user\n"])
def test_anonymous_centrifugo_clients_need_a_known_host(tmp_path, settings):
    def opens_websocket(host, origin):
        url = f"ws://{host}/connection/websocket?token=x"
        with connect(url, sock=connection(node), origin=origin) as socket, contextlib.suppress(ConnectionClosed):
            socket.send('{"id": 1, "connect": {}}')
            return "connect" in json.loads(socket.recv(LIMIT))
        return False

    def opens_stream(host):
        with connection(node) as wire, wire.makefile("rb") as stream:
            wire.sendall(event_stream(host, "Authorization: Bearer x"))
            return b'{"connect"' in next((line for line in stream if line.startswith(b"data: ")), b"")

    flags = centrifugo.flags(tmp_path, {"client": {"allow_anonymous_connect_without_token": True}})
    flags += ["--hosts", "app.example", *auth_flags(tmp_path, settings)]
    with Cluster(1, *flags, token=token("root", roles=["admin"])) as (node,):
        assert opens_websocket("app.example", "http://app.example") and opens_stream("app.example")
        assert opens_websocket("any.example", None), "a WebSocket without an origin does not come from a browser"
        assert not opens_websocket("evil.example", "http://evil.example")
        assert not opens_stream("evil.example")


def test_addresses_and_names_of_this_machine_are_accepted(node):
    for name in ["127.0.0.1", "localhost", "LOCALHOST", "chat.localhost", "[::1]", "192.0.2.7", "[2001:db8::7]"]:
        host = f"{name}:{port(node)}"
        for lines in ([], [f"Origin: http://{host}"]):
            assert ask(node, host, "GET", "/api/v1/topics", *lines)[0] == 200, (host, lines)


def test_a_page_on_the_local_network_cannot_read_by_rebinding_a_name_without_a_dot(node):
    for name in ("printer", "printer."):
        assert ask(node, f"{name}:{port(node)}")[0] == 403


def test_names_that_are_configured_are_accepted():
    with Cluster(1, "--hosts", "broker.example", "--hosts", "other.example") as cluster:
        node = cluster[0]
        for host in ["broker.example", f"Broker.Example:{port(node)}", "other.example"]:
            for lines in ([], [f"Origin: https://{host}"]):
                assert ask(node, host, "GET", "/api/v1/topics", *lines)[0] == 200, host
        assert ask(node, "evil.example")[0] == 403


def test_a_token_is_valid_with_any_host_name(tmp_path):
    with Cluster(1, *auth_flags(tmp_path), token=token("root", roles=["admin"])) as cluster:
        node = cluster[0]
        assert ask(node, "any.example")[0] == 401
        assert ask(node, "any.example", "GET", "/api/v1/topics", f"Authorization: Bearer {node.token}")[0] == 200

"""Tests existing clients of the five supported APIs, and behaviour that is typical of other brokers' clients. Only the
host and the token are changed."""

import http.client
import json
import subprocess
import urllib.parse

import pytest
from websockets.exceptions import ConnectionClosed

from cluster import BINARY, Cluster
from events import Events
from live import LIMIT, connect
from test_newloom import NewLoom
from tokens import auth_flags, token

PASSWORD = "correct horse battery staple"
ORIGIN = "https://app.example"


@pytest.fixture(scope="module")
def guarded(tmp_path_factory):
    """A node with a user who can log in, and an allowed origin whose pages may use the user's cookie."""
    folder = tmp_path_factory.mktemp("clients")
    users = folder / "users"
    add = [str(BINARY), "user", "add", "ann", "--users-file", str(users), "--role", "user"]
    subprocess.run(add, input=f"{PASSWORD}\n", text=True, check=True, capture_output=True)
    flags = auth_flags(folder, f"users-file: {users}\norigins: [{ORIGIN}]\n")
    with Cluster(1, *flags, token=token("root", roles=["admin"])) as cluster:
        yield cluster[0]


def ask(node, method, path, body=None, **headers):
    """Sends an HTTP request. Returns the status, the headers, and the parsed JSON or text."""
    host, port = node.front.split(":")
    client = http.client.HTTPConnection(host, int(port), timeout=LIMIT)
    try:
        client.request(method, path, body, {name.replace("_", "-"): value for name, value in headers.items()})
        answer = client.getresponse()
        text = answer.read().decode()
        return answer.status, answer.headers, json.loads(text) if text.startswith(("{", "[")) else text
    finally:
        client.close()


def frames_until_close(node, path, **options):
    """All frames that the node sends before it closes the connection, and the close code."""
    frames = []
    with connect(f"{node.url}{path}", **options) as socket:
        with pytest.raises(ConnectionClosed):
            while True:
                frames.append(json.loads(socket.recv(LIMIT)))
    return frames, socket.close_code


def test_a_new_client_receives_all_later_messages(three):
    """NewLoom's protocol has no command to subscribe: every connected client receives all chats."""
    writer = NewLoom(three[0])
    try:
        for number in range(20):
            reader = NewLoom(three[number % 3])
            writer.send({"type": "message", "chat_id": 7, "content": str(number)})
            message = reader.next()["message"]
            assert message["content"] == str(number)
            assert isinstance(message["id"], int) and 0 < message["id"] < 1 << 53
            reader.close()
            three.await_equal_vectors()  # or the next reader could receive this message too
    finally:
        writer.close()


def test_an_invalid_token_is_reported_in_a_message_that_a_page_can_read(guarded):
    frames, code = frames_until_close(guarded, "/api/v1/stream?token=no.good.token")
    assert [frame["type"] for frame in frames] == ["auth_error"] and code == 1008
    expired = token("ann", roles=["user"], lifetime=-10)
    frames, code = frames_until_close(guarded, f"/live?token={expired}", additional_headers={"Origin": ORIGIN})
    assert frames[-1]["code"] == "AUTH_EXPIRED" and code == 1008


def test_a_page_of_any_origin_can_authenticate_in_its_first_message(tmp_path):
    """This also applies to nodes with anonymous access: without a token, a page of another origin may do nothing."""
    with Cluster(1, *auth_flags(tmp_path), "--anonymous", "user") as cluster:
        foreign = {"additional_headers": {"Origin": "https://other.example"}}
        with connect(f"{cluster[0].url}/live", **foreign) as socket:
            assert "authenticateWithinMs" in json.loads(socket.recv(LIMIT))["data"]
            socket.send(json.dumps({"id": 1, "method": "list-topic", "attributes": {}}))
            assert json.loads(socket.recv(LIMIT))["code"] == "AUTH_REQUIRED"
        with connect(f"{cluster[0].url}/live", **foreign) as socket:
            socket.recv(LIMIT)
            attributes = {"token": token("ann", roles=["user"])}
            socket.send(json.dumps({"id": 1, "method": "auth", "attributes": attributes}))
            assert json.loads(socket.recv(LIMIT))["ok"]
            socket.send(json.dumps({"id": 2, "method": "list-topic", "attributes": {}}))
            assert json.loads(socket.recv(LIMIT))["ok"]


def test_a_node_without_authentication_accepts_clients_that_send_a_token(node):
    for query in ("?token=anything", "?token="):
        with connect(f"{node.url}/live{query}") as socket:
            assert json.loads(socket.recv(LIMIT))["type"] == "session"
            socket.send(json.dumps({"id": 1, "method": "auth", "attributes": {"token": "another"}}))
            assert json.loads(socket.recv(LIMIT))["ok"]
    assert node.call("GET", "/api/v1/topics", token="anything")[0] == 200


def test_only_tokens_from_a_login_can_be_renewed(guarded):
    credentials = json.dumps({"username": "ann", "password": PASSWORD})
    status, _, answer = ask(guarded, "POST", "/api/v1/auth/login", credentials)
    assert status == 200, answer
    first = answer["data"]
    status, _, answer = ask(guarded, "POST", "/api/v1/auth/refresh", Authorization=f"Bearer {first['token']}")
    assert status == 200 and answer["data"]["expires_at"] >= first["expires_at"], answer
    assert guarded.call("GET", "/api/v1/topics", token=answer["data"]["token"])[0] == 200
    assert guarded.call("POST", "/api/v1/auth/refresh", token=token("ann", roles=["user"]))[0] == 400
    assert guarded.call("POST", "/api/v1/auth/refresh", token="no.good.token")[0] == 401


def test_a_token_without_roles_has_the_role_user(guarded, topic):
    made = subprocess.run(
        [str(BINARY), "token", "--sub", "bob", "--auth-secret-file", guarded.flags[guarded.flags.index("--auth-secret-file") + 1]],
        text=True, capture_output=True, check=True,
    ).stdout.strip()  # fmt: skip
    assert guarded.call("POST", "/api/v1/topics", {"name": topic}, token=made)[0] == 201
    assert guarded.call("POST", "/api/v1/topics", {"name": topic + "x"}, token=token("bob"))[0] == 403, "no roles"


def test_daptins_rest_action_publishes_a_message(node, connect_client, topic):
    reader = connect_client(node)
    reader.create(topic)
    reader.subscribe(topic)
    body = {"attributes": {"topicName": topic, "message": {"text": "hello"}}}
    status, answer = node.call("POST", "/action/world/publish_to_topic", body)
    assert status == 200 and answer[0]["ResponseType"] == "client.notify", answer
    assert reader.event()["data"] == {"text": "hello"}


def test_graphql_over_get_allows_queries_but_no_mutations(node, topic):
    node.call("POST", "/api/v1/topics", {"name": topic})
    query = "query T($name: String!) { topic(name: $name) { name } }"
    items = urllib.parse.urlencode({"query": query, "variables": json.dumps({"name": topic}), "operationName": "T"})
    assert node.call("GET", f"/graphql?{items}") == (200, {"data": {"topic": {"name": topic}}})
    mutation = urllib.parse.urlencode({"query": f'mutation {{ deleteTopic(name: "{topic}") }}'})
    assert "errors" in node.call("GET", f"/graphql?{mutation}")[1]
    assert node.call("GET", "/graphql")[0] == 400


def test_a_page_of_an_allowed_origin_may_use_its_cookie(guarded):
    cookie = f"token={token('ann', roles=['user'])}"
    status, headers, _ = ask(guarded, "GET", "/api/v1/topics", Origin=ORIGIN, Cookie=cookie)
    assert (status, headers["Access-Control-Allow-Credentials"]) == (200, "true")
    asked = {"Access_Control_Request_Headers": "cache-control, x-mine", "Access_Control_Request_Method": "GET"}
    status, headers, _ = ask(guarded, "OPTIONS", "/api/v1/topics", Origin=ORIGIN, **asked)
    assert status == 204 and headers["Access-Control-Allow-Headers"] == "cache-control, x-mine"
    _, headers, _ = ask(guarded, "GET", "/api/v1/topics", Origin="https://other.example", Cookie=cookie)
    assert headers["Access-Control-Allow-Credentials"] is None


@pytest.mark.parametrize(
    ("cookies", "status"),
    [("a=b=c;; token;  token={}; token=x", 200), ("mytoken={}", 401), ("tokens={}", 401), ("a=token={}", 401)],
)
def test_the_token_is_the_first_cookie_with_exactly_its_name(guarded, cookies, status):
    header = cookies.format(token("ann", roles=["user"]))
    assert ask(guarded, "GET", "/api/v1/topics", Origin=ORIGIN, Cookie=header)[0] == status


def test_an_event_source_polyfill_resumes(node, connect_client, topic):
    writer = connect_client(node)
    writer.create(topic)
    query = f"?topics={urllib.parse.quote(topic)}"
    first = Events(node.front, query, {}).await_start()
    writer.publish(topic, 1)
    assert first.message() == 1
    first.close()
    writer.publish(topic, 2)
    again = Events(node.front, f"{query}&lastEventId={first.last_id}", {})
    assert again.message() == 2
    again.close()


def test_the_error_for_an_invalid_message_has_its_id(node):
    with connect(f"{node.url}/live") as socket:
        socket.recv(LIMIT)
        deep = "[" * 70 + "]" * 70
        for broken in ('"\\ud83d"', deep):
            socket.send(f'{{"method":"publish","attributes":{{"topicName":"a","message":{broken}}},"id":"q7"}}')
            answer = json.loads(socket.recv(LIMIT))
            assert (answer["id"], answer["ok"], answer["code"]) == ("q7", False, "INVALID_MESSAGE")


def test_the_maximum_message_size_is_the_same_over_rest_and_websocket(node, connect_client, topic):
    client = connect_client(node)
    client.create(topic)
    largest = "x" * ((1 << 20) - 2)
    client.publish(topic, largest)
    path = f"/api/v1/topics/{urllib.parse.quote(topic, safe='')}/messages"
    assert node.call("POST", path, {"message": largest})[0] == 201
    assert node.call("POST", path, {"message": largest + "x"})[0] == 400
    with pytest.raises(Exception, match="INVALID_MESSAGE"):
        client.publish(topic, largest + "x")
    client.publish(topic, "and the connection goes on")


def test_history_can_be_paged_backwards(node, connect_client, topic):
    client = connect_client(node)
    client.create(topic)
    for number in range(25):
        client.send({"method": "publish", "attributes": {"topicName": topic, "message": number}})
    client.publish(topic, 25)
    path = f"/api/v1/topics/{urllib.parse.quote(topic, safe='')}/messages?limit=7"
    found, before = [], ""
    while True:
        page = node.get(path + before)["data"]
        found = [each["data"] for each in page["messages"]] + found
        if not page["more"]:
            break
        before = f"&before={page['messages'][0]['id']}"
    assert found == list(range(26))
    older = client.ask("history", topicName=topic, before=page["messages"][-1]["id"], limit=1)["messages"]
    assert [each["data"] for each in older] == [found[len(page["messages"]) - 2]]

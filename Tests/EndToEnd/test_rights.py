"""Tests that users gain no permissions through unusual names, unusual tokens, or derived topics such as those for dead
letters."""

import json
import subprocess
import urllib.parse
import urllib.request
from contextlib import closing

import pytest

from cluster import BINARY, LIMIT, Cluster, eventually
from live import Refused, connect, live
from test_requests import ask, next_request
from tokens import auth_flags, token
from wire import Wire, masked

ROLES = """
roles:
  personal:
    read: ["user/{sub}/#"]
    write: ["user/{sub}/#"]
    create: ["user/{sub}/#"]
  anywhere: {read: ["+/{sub}/#"]}
  viewer: {read: ["#"]}
  top: {read: ["{sub}/#"]}
"""
KELVIN = "\N{KELVIN SIGN}"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    flags = auth_flags(tmp_path_factory.mktemp("rights"), ROLES)
    with Cluster(1, *flags, token=token("root", ["admin"])) as cluster:
        yield cluster[0]


def status(node, topic, secret):
    return node.call("GET", f"/api/v1/topics/{topic.replace('/', '%2F')}/messages", None, secret)[0]


def create_dead_letter(node, topic):
    """Turns a message of the topic into a dead letter."""
    with live(node, node.token) as client:
        client.subscribe(topic, group="g", ack=True, ackTimeout=100)
        client.publish(topic, "secret")
        letters = f"/api/v1/topics/$dead%2F{topic.replace('/', '%2F')}"
        eventually("the message is a dead letter", lambda: node.call("GET", letters)[1].get("data", {}).get("messages"))


def test_roles_with_sub_do_not_allow_reading_dead_letters_of_others(node):
    with live(node, node.token) as client:
        client.create("ann/jobs", retention={"messages": 10})
    create_dead_letter(node, "ann/jobs")
    for role in ("anywhere", "top"):
        expected = 200 if role == "top" else 403
        assert status(node, "ann/jobs", token("ann", [role])) == expected
        assert status(node, "$dead/ann/jobs", token("ann", [role])) == expected
        assert status(node, "$dead/ann/jobs", token("bob", [role])) == 403


def test_tokens_with_look_alike_names_are_refused(node):
    kim, other = token("Kim", ["personal"]), token(f"{KELVIN}im", ["personal"])
    assert node.call("POST", "/api/v1/topics", {"name": "user/Kim/inbox"}, kim)[0] == 201
    assert status(node, "user/Kim/inbox", kim) == 200
    assert status(node, "user/Kim/inbox", other) == 401
    assert status(node, "user/%E2%84%AAim/inbox", other) == 401
    assert status(node, "user/Kim/inbox", token("Jose\u0301", ["admin"])) == 401
    assert status(node, "user/Kim/inbox", token("Jos\u00e9", ["admin"])) == 200
    assert status(node, "user/Kim/inbox", token("ann", ["admin"], groups=[f"{KELVIN}eys"])) == 401


def test_tokens_with_a_system_name_are_refused(node):
    """Nodes publish under the user name `$schedule`, and detect duplicates of these messages only by message id."""
    assert status(node, "user/Kim/inbox", token("$schedule", ["admin"])) == 401


def test_dead_letters_have_the_retention_of_their_topic(node):
    retention = {"messages": 10, "bytes": 100_000, "seconds": 3_600}
    with live(node, node.token) as client:
        client.create("jobs/kept", retention=retention)
    create_dead_letter(node, "jobs/kept")
    letters = node.call("GET", "/api/v1/topics/$dead%2Fjobs%2Fkept", None, node.token)[1]["data"]
    assert letters["retention"] == retention


def test_the_new_owner_of_a_name_cannot_read_the_dead_letters_of_the_deleted_topic(node):
    ann, eve = token("ann", ["user"]), token("eve", ["user"])
    with live(node, ann) as owner, live(node, eve) as stranger:
        owner.create("vault")
        owner.ask("set-topic-permission", topicName="vault", permission=127 << 7)
        create_dead_letter(node, "vault")
        assert [letter["data"]["data"] for letter in owner.history("$dead/vault")] == ["secret"]
        assert status(node, "$dead/vault", eve) == 403
        owner.ask("destroy-topic", topicName="vault")
        # Only an admin can give the name to another user at once.
        successor = {"name": "vault", "owner": "eve", "permission": 127 << 7}
        assert node.call("POST", "/api/v1/topics", successor)[0] == 201
        assert stranger.history("vault") == []
        code, answer = node.call("GET", "/api/v1/topics/$dead%2Fvault/messages?since=beginning", None, eve)
        assert code in (403, 404), answer


def test_a_user_who_may_only_read_cannot_take_jobs(node, topic):
    with live(node, token("ann", ["user"])) as owner, live(node, token("eve", ["viewer"])) as viewer:
        owner.create(topic)
        with pytest.raises(Refused, match="PERMISSION_DENIED"):
            viewer.subscribe(topic, group="workers", ack=True)
        viewer.subscribe(topic)


def test_the_groups_of_another_user_leave_room_for_those_of_the_owner(node, topic):
    with live(node, token("ann", ["user"])) as owner, live(node, token("eve", ["user"])) as stranger:
        owner.create(topic)
        with pytest.raises(Refused, match="CONNECTION_LIMIT"):
            for number in range(1_000):
                stranger.subscribe(topic, group=f"junk{number}", ack=True)
                stranger.ask("unsubscribe", topicName=topic)
        owner.subscribe(topic, group="workers", ack=True)


@pytest.mark.parametrize("path", ["/api/v1/topics", "/api/v1/schedules", "/graphql?query=%7B__typename%7D"])
def test_a_proxy_may_not_cache_what_a_user_reads(node, path):
    request = urllib.request.Request(f"http://{node.front}{path}", headers={"Authorization": f"Bearer {node.token}"})
    with urllib.request.urlopen(request, timeout=LIMIT) as answer:
        assert answer.headers["Cache-Control"] == "no-store"


def test_a_former_reader_does_not_learn_who_writes_a_hidden_row(node, topic):
    with live(node, token("ann", ["user"])) as writer, live(node, token("eve", ["user"])) as reader:
        writer.create(topic, kind="table")
        writer.publish(topic, {"n": 1}, key="a")
        writer.publish(topic, {"n": 2}, key="a", readers={"users": ["ann"]})
        reader.subscribe(topic, since={}, snapshot=False)
        while (event := reader.event())["event"] != "delete":
            pass
        assert event["source"] == "" and not event.get("user")


@pytest.mark.parametrize("answer", ["message", "error"])
def test_a_requester_who_has_lost_her_rights_gets_no_reply(node, answer):
    topic = f"user/mal/{answer}"
    with live(node, node.token) as responder, live(node, token("mal", ["personal"])) as requester:
        responder.create(topic)
        responder.subscribe(topic, respond=True)
        waiting = ask(requester, topic, 1, timeout=300_000)
        request = next_request(responder)
        responder.ask("set-topic-permission", topicName=topic, permission=127 << 7)
        responder.ask("reply", replyTo=request["replyTo"], **{answer: "secret"})
        assert waiting() == "PERMISSION_DENIED" and requester.events.empty()


def test_anonymous_clients_own_only_the_topics_that_one_of_them_created(tmp_path, connect_client):
    with Cluster(1, *auth_flags(tmp_path), "--anonymous", "user", token=token("root", ["admin"])) as (node,):
        admin, creator, visitor = connect_client(node, node.token), connect_client(node), connect_client(node)
        admin.create("ownerless", owner="", permission=127 << 7)
        creator.create("own", permission=127 << 7)
        for method in ("history", "destroy-topic"):
            with pytest.raises(Refused, match="AUTH_REQUIRED"):
                visitor.ask(method, topicName="ownerless")
            visitor.ask(method, topicName="own")


def test_a_token_cannot_claim_a_group_of_the_system(tmp_path, connect_client):
    with Cluster(1, *auth_flags(tmp_path), "--anonymous", "user", token=token("root", ["admin"])) as (node,):
        for group in ("$anonymous", "$pusher", "$centrifugo"):
            with pytest.raises(Refused, match="reserved for the system"):
                connect_client(node).ask("auth", token=token("mallory", ["user"], groups=["staff", group]))
        connect_client(node).ask("auth", token=token("ann", ["user"], groups=["staff$"]))


@pytest.mark.parametrize("role", ["user", "admin"])
def test_a_token_that_may_not_read_a_topic_cannot_open_it_to_others(guarded, connect_client, topic, role):
    private, public = 127 << 7, 127 << 7 | 2
    rights = {"write": [topic], "manage": [topic]}
    device = connect_client(guarded, token("ann", [role], topics=rights))
    device.create(topic, permission=private)
    with pytest.raises(Refused, match="needs the right to read"):
        device.ask("set-topic-permission", topicName=topic, permission=public)
    reader = connect_client(guarded, token("ann", [role], topics=rights | {"read": [topic]}))
    reader.ask("set-topic-permission", topicName=topic, permission=public)


def test_a_role_that_may_not_read_cannot_open_the_topics_of_its_user(tmp_path, connect_client):
    roles = 'roles: {janitor: {manage: ["#"]}}\n'
    with Cluster(1, *auth_flags(tmp_path, roles), token=token("root", ["admin"])) as (node,):
        ann, device = (connect_client(node, token("ann", [role])) for role in ("user", "janitor"))
        ann.create("diary", permission=127 << 7)
        with pytest.raises(Refused, match="needs the right to read"):
            device.ask("set-topic-permission", topicName="diary", permission=127 << 7 | 2)
        device.ask("set-topic", topicName="diary", retention={"messages": 10})
        # An owner whom only the mask keeps from reading can still change the mask.
        for mask in (16 << 7, 127 << 7):
            ann.ask("set-topic-permission", topicName="diary", permission=mask)


def test_a_mask_can_let_everybody_send_requests_but_only_the_owner_answer(guarded, connect_client, topic):
    service, eve = (connect_client(guarded, token(name, ["user"])) for name in ("service", "eve"))
    service.create(topic, permission=16288)
    with pytest.raises(Refused, match="PERMISSION_DENIED"):
        eve.ask("subscribe", topicName=topic, respond=True)
    service.ask("subscribe", topicName=topic, respond=True)
    eve.send({"id": "question", "method": "request", "attributes": {"topicName": topic, "message": 1}})
    assert service.other()["type"] == "request"


def test_anonymous_clients_do_not_own_the_schedules_from_before_authentication_was_enabled(tmp_path):
    with Cluster(1) as cluster:
        node = cluster[0]
        with live(node) as client:
            client.create("payroll")
        schedule = {"name": "pay", "interval": 3_600_000, "publish": {"topic": "payroll", "message": "secret"}}
        path = "/api/v1/schedules/" + node.call("POST", "/api/v1/schedules", schedule)[1]["data"]["id"]
        node.stop()
        node.flags += auth_flags(tmp_path, "anonymous: user\n")
        node.start()
        assert node.call("GET", "/api/v1/schedules")[1]["data"]["schedules"] == []
        assert node.call("DELETE", path)[0] == 404
        assert node.call("DELETE", path, None, token("root", ["admin"]))[0] == 200


def test_a_retried_dead_letter_does_not_carry_the_name_of_the_admin(guarded, topic):
    with live(guarded, token("eve", ["user"])) as eve:
        eve.create(topic)
        eve.subscribe(topic, group="mine", ack=True, ackTimeout=100)
        eve.publish(topic, "make eve an admin")
        path = "/api/v1/dead-letters/" + urllib.parse.quote(topic, safe="")
        eventually("the job is retried", lambda: guarded.call("POST", path)[1].get("data", {}).get("published"))
        assert [message["user"] for message in eve.history(topic)] == ["eve", "$retry"]


def leave_foreign_dead_letter(root, topic):
    """Writes a dead letter like one that is left over from another stream of this name. Returns the path to retry."""
    root.create(f"$dead/{topic}")
    root.publish(f"$dead/{topic}", {"topic": topic, "data": "failed"}, key="a", ack="stored")
    return "/api/v1/dead-letters/" + urllib.parse.quote(topic, safe="")


def test_a_retried_dead_letter_cannot_write_a_row(guarded, topic):
    """Other nodes would take the writer for an admin, and let the row win against a private one unnoticed."""
    with live(guarded, guarded.token) as root:
        root.create(topic, kind="table")
        path = leave_foreign_dead_letter(root, topic)
        for user in (token("eve", ["user"]), guarded.token):
            code, answer = guarded.call("POST", path, None, user)
            assert code == 400 and "has replaced the stream" in str(answer)
        assert root.history(topic) == []


def test_a_retried_dead_letter_does_not_reach_the_next_topic_of_that_name(guarded, topic):
    with live(guarded, guarded.token) as root, live(guarded, token("eve", ["user"])) as eve:
        root.create(topic)
        root.ask("destroy-topic", topicName=topic)
        path = leave_foreign_dead_letter(root, topic)
        eve.create(topic)
        code, answer = guarded.call("POST", path)
        assert code == 400 and "has replaced the stream" in str(answer)
        assert eve.history(topic) == []


def test_protocols_that_cannot_set_readers_refuse_a_private_row(guarded, topic):
    row = {"topic": topic, "key": "k", "message": "secret", "readers": {"users": ["root"]}}
    with live(guarded, guarded.token) as root:
        root.create(topic, kind="table")
        with connect(f"{guarded.url}/api/v1/stream?token={guarded.token}", open_timeout=LIMIT) as stream:
            stream.send(json.dumps({"type": "publish", "payload": row}))
            assert "readers" in stream.recv(LIMIT)
        assert root.history(topic) == []


def test_a_misspelled_permission_is_refused_but_other_unknown_attributes_are_not(guarded, topic):
    mask, new, path = 127 << 7, topic + "/new", "/api/v1/topics/" + urllib.parse.quote(topic, safe="")
    mistakes = [{key: mask} for key in ("permissions", "Permission", "premision", "topic_permission", "is_private")]
    mistakes += [{key: {"permission": mask}} for key in ("options", "retention")]
    mistakes += [{f"a{number}": 1 for number in range(65)}, {"a": "x" * 32_768}]
    with live(guarded, guarded.token) as root:
        root.create(topic, description="d", version=1, compression=True, persistent=True, permission=None)
        for mistake in mistakes:
            settings = {"retention": {"messages": 5}, **mistake}
            for method, name in (("create-topic", new), ("set-topic", topic)):
                with pytest.raises(Refused, match="INVALID_MESSAGE.*permission"):
                    root.ask(method, topicName=name, **settings)
            assert guarded.call("POST", "/api/v1/topics", {"name": new, **settings})[0] == 400
            assert guarded.call("PUT", path, settings)[0] == 400
        root.send({"id": 1, "method": "create-topic", "attributes": {"name": new}, "permission": mask})
        assert root.others.get(timeout=LIMIT)["code"] == "INVALID_MESSAGE"
        root.create(new, permission=mask, private=True)


def test_only_a_monitor_sees_the_positions_that_show_when_a_private_topic_is_written(guarded):
    user = token("eve", ["user"])
    for caller, is_shown in ((guarded.token, True), (user, False)):
        rest = guarded.call("GET", "/api/v1/cluster", token=caller)[1]
        graphql = guarded.call("POST", "/graphql", {"query": "{cluster {digest members {lag}}}"}, token=caller)[1]
        with live(guarded, caller) as client:
            views = [rest, graphql["data"]["cluster"], client.ask("cluster")]
        assert ("vector" in rest) == is_shown
        for view in views:
            assert [view.get("digest") is not None, view["members"][0]["lag"] is not None] == [is_shown] * 2, view

    def run(*words):
        command = [BINARY, "cluster", *words, "--url", f"http://{guarded.front}", "--token", user]
        return subprocess.run(command, capture_output=True, text=True, timeout=LIMIT)

    assert guarded.name in run().stdout
    for words in ("await", "--vector"):
        done = run(words)
        assert done.returncode == 1 and "right to monitor" in done.stderr, done


@pytest.mark.parametrize("form", ["frames", "batch"])
def test_requests_right_after_a_new_token_run_as_the_new_user(node, form):
    eve, ann, name = token("eve", ["user"]), token("ann", ["user"]), f"after-auth-{form}"
    requests = [
        {"id": 1, "method": "auth", "attributes": {"token": ann}},
        {"id": 2, "method": "create-topic", "attributes": {"topicName": name, "permission": 127 << 7}},
    ]
    if form == "batch":
        requests = [{"id": 2, "method": "batch", "attributes": {"messages": requests}}]
    with closing(Wire(node, token=eve)) as wire:
        wire.socket.sendall(b"".join(masked(0x81, json.dumps(each).encode()) for each in requests))
        wire.answer(2)
    assert (status(node, name, ann), status(node, name, eve)) == (200, 403)


@pytest.mark.parametrize("shift", [0, 14], ids=["guest", "group"])
def test_the_right_to_delete_rows_does_not_open_a_private_table(node, topic, shift):
    owner_only, write_rows, read = 127 << 7, (4 | 8 | 16) << shift, 2 << shift
    ann_token, eve_token = (token(name, ["user"], groups=["staff"]) for name in ("ann", "eve"))
    opened = owner_only | write_rows | read
    with live(node, ann_token) as ann, live(node, eve_token) as eve:
        ann.create(topic, kind="table", permission=owner_only | write_rows)
        for method in ("set-topic", "set-topic-permission"):
            with pytest.raises(Refused, match="PERMISSION_DENIED.*right to read"):
                eve.ask(method, topicName=topic, permission=opened)
        assert node.call("PUT", f"/api/v1/topics/{topic}", {"permission": opened}, eve_token)[0] == 403
        assert status(node, topic, eve_token) == 403
        # A reader may change the mask, and so may an owner who cannot read.
        ann.ask("set-topic", topicName=topic, permission=opened)
        eve.ask("set-topic", topicName=topic, permission=16 << 7)
        ann.ask("set-topic", topicName=topic, permission=owner_only)


def test_a_token_that_may_manage_but_not_read_cannot_open_the_topic_of_another_user(node, topic):
    shared = 127 << 7 | 127 << 14
    with live(node, token("ann", ["user"], groups=["staff"])) as ann:
        ann.create(topic, permission=shared)
    eve, path = token("eve", ["user"], groups=["staff"], topics={"manage": ["#"]}), f"/api/v1/topics/{topic}"
    assert node.call("PUT", path, {"retention": {"messages": 5}}, eve)[0] == 200
    assert node.call("PUT", path, {"permission": shared | 2}, eve)[0] == 403

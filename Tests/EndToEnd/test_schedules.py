"""Tests schedules: each action runs exactly once at its time, whichever nodes are alive."""

import json
import re
import signal
import time
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from urllib.parse import quote

import pytest

from bystanders import cpu_seconds
from cluster import Cluster, eventually
from live import LIMIT, connect, live
from schedule_log import write_removed_schedules
from test_command_line import output_of, roost
from tokens import auth_flags, login_flags, token

OWNER_ONLY = 127 << 7


class Dashboard:
    """A client that subscribes to the executions of schedules, as in SQLatte's documentation."""

    def __init__(self, node, secret=None):
        query = f"?token={secret}" if secret else ""
        self._stack = ExitStack()
        self.socket = self._stack.enter_context(connect(f"{node.url}/ws{query}"))
        events = ["schedule_executed", "query_completed"]
        self.socket.send(json.dumps({"type": "subscribe", "data": {"events": events}}))
        assert json.loads(self.socket.recv(LIMIT)) == {"type": "subscribed", "data": {"events": events}}

    def receive(self):
        said = json.loads(self.socket.recv(LIMIT))
        assert said["type"] == "schedule_executed", said
        return said["data"]

    def close(self):
        self._stack.close()


@pytest.fixture
def dashboard():
    open_ones = []

    def connect_client(node, secret=None):
        open_ones.append(Dashboard(node, secret))
        return open_ones[-1]

    yield connect_client
    for each in open_ones:
        each.close()


def add(node, **schedule):
    status, answer = node.call("POST", "/api/v1/schedules", schedule)
    assert status == 201, answer
    return answer["data"]


def listed(node):
    return node.get("/api/v1/schedules")["data"]["schedules"]


def make(node, topic):
    assert node.call("POST", "/api/v1/topics", {"name": topic})[0] == 201


def history(node, topic):
    with live(node, node.token) as client:
        return client.history(topic)


def test_a_schedule_is_listed_and_can_be_removed_at_every_node(three):
    made = add(three[0], name="Daily Sales", cron="0 6 * * MON-FRI", query={"sql": "SELECT 1 WHERE ?", "params": [1]})
    assert made["cron"] == "0 6 * * MON-FRI" and made["next"].endswith("T06:00:00.000Z")
    eventually(
        "all nodes have it", lambda: all([each["id"] for each in listed(node)] == [made["id"]] for node in three.nodes)
    )
    assert three[1].get(f"/api/v1/schedules/{made['id']}")["data"] == made
    assert three[2].call("DELETE", f"/api/v1/schedules/{made['id']}")[0] == 200
    eventually("no node has it", lambda: all(listed(node) == [] for node in three.nodes))
    status, answer = three[2].call("DELETE", f"/api/v1/schedules/{made['id']}")
    assert status == 404 and answer["error"]["code"] == "SCHEDULE_NOT_FOUND"


def test_a_scheduled_query_is_reported_at_every_node(three, dashboard):
    make(three[0], "schedules/orders")
    for number in range(3):
        path = "/api/v1/topics/schedules%2Forders/messages"
        assert three[0].call("POST", path, {"message": {"n": number}, "ack": "replicated"})[0] == 201
    three.await_equal_vectors()
    boards = [dashboard(node) for node in three.nodes]
    made = add(three[0], name="Orders", interval=1_000, query={"sql": 'SELECT * FROM "schedules/orders"'})
    try:
        heard = [[board.receive() for _ in range(3)] for board in boards]
        for each in heard[0]:
            assert {"schedule_id", "schedule_name", "success", "rows_returned"} <= each.keys()
            assert (each["schedule_id"], each["schedule_name"]) == (made["id"], "Orders")
            assert (each["success"], each["rows_returned"]) == (True, 3)
        # All nodes report the same executions, once for each due time.
        assert heard[0] == heard[1] == heard[2]
        assert len({each["due"] for each in heard[0]}) == 3 and len({each["node"] for each in heard[0]}) == 1
    finally:
        assert three[1].call("DELETE", f"/api/v1/schedules/{made['id']}")[0] == 200


def test_scheduled_messages_are_published_once_although_the_executing_node_is_killed(fresh_three, dashboard):
    three = fresh_three
    make(three[0], "beats")
    three.await_equal_vectors()
    board = dashboard(three[0])
    made = add(three[0], name="Beat", interval=1_000, publish={"topic": "beats", "message": {"beat": True}, "event": "beat", "key": "k"})
    firing = board.receive()["node"]
    victim = next(node for node in three.nodes if node.name == firing)
    witness = next(node for node in three.nodes if node is not victim)
    board = dashboard(witness)
    victim.kill()
    killed = time.time()
    # Another node takes over, and also publishes the messages that became due in the meantime.
    while (told := board.receive())["node"] == firing:
        pass
    assert told["success"], told
    eventually("the new node continues", lambda: board.receive()["due"] > stamp(killed + 8))
    victim.start()
    three.await_members(3)
    assert witness.call("DELETE", f"/api/v1/schedules/{made['id']}")[0] == 200
    eventually("no node has it", lambda: all(listed(node) == [] for node in three.nodes))

    def equal_histories():
        three.await_equal_vectors()
        seen = [history(node, "beats") for node in three.nodes]
        return seen[0] == seen[1] == seen[2] and seen

    seen = eventually("the last execution has reached all nodes", equal_histories)
    for message in seen[0]:
        assert (message["event"], message["key"], message["user"], message["data"]) == ("beat", "k", "$schedule", {"beat": True})
    dues = [int(message["messageId"].rpartition("@")[2]) for message in seen[0]]
    # One message for every second, without gaps and duplicates.
    assert sorted(dues) == list(range(min(dues), max(dues) + 1, 1_000)), dues


def stamp(seconds):
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds))


def test_a_schedule_is_changed_on_every_node(three):
    old = add(three[0], name="Old", interval=3_600_000, query={"sql": "SELECT 1"})
    changed = {"name": "New", "cron": "0 6 * * *", "publish": {"topic": "beats", "message": {"n": 1}}}
    make(three[0], "beats")
    eventually("all nodes have it", lambda: all(listed(node) == [old] for node in three.nodes))
    wrong = three[1].call("PUT", f"/api/v1/schedules/{old['id']}", {"name": "New"})
    assert (wrong[0], wrong[1]["error"]["code"]) == (400, "INVALID_MESSAGE")
    status, answer = three[1].call("PUT", f"/api/v1/schedules/{old['id']}", changed)
    assert (status, answer["data"]["name"], answer["data"]["cron"]) == (200, "New", "0 6 * * *")
    for node in three:
        eventually("the node has only the new schedule", lambda node=node: listed(node) == [answer["data"]])
    assert three[2].call("PUT", f"/api/v1/schedules/{old['id']}", changed)[0] == 404
    assert three[2].call("DELETE", f"/api/v1/schedules/{answer['data']['id']}")[0] == 200


def test_schedules_survive_a_restart(tmp_path, dashboard):
    with Cluster(1) as cluster:
        make(cluster[0], "t")
        made = add(cluster[0], name="Restarted", interval=1_000, publish={"topic": "t", "message": 1})
        gone = add(cluster[0], name="Removed", cron="@hourly", publish={"topic": "t", "message": 2})
        assert cluster[0].call("DELETE", f"/api/v1/schedules/{gone['id']}")[0] == 200
        for end in (cluster[0].kill, cluster[0].stop):
            end()
            cluster[0].start()
            assert [each["id"] for each in listed(cluster[0])] == [made["id"]]
            assert dashboard(cluster[0]).receive()["success"]


@pytest.fixture(scope="module")
def guarded(tmp_path_factory):
    folder = tmp_path_factory.mktemp("guarded")
    roles = 'roles:\n  user: {read: ["#", "$schedules"], write: ["#"]}\n  reader: {read: ["own/#"]}\n'
    flags = auth_flags(folder, roles)
    with Cluster(1, *flags, token=token("root", roles=["admin"])) as cluster:
        make(cluster[0], "own/a")
        make(cluster[0], "private")
        yield cluster[0]


def test_a_schedule_runs_with_the_current_permissions_of_its_creator(guarded, dashboard):
    ann, bob = token("ann", roles=["user"]), token("bob", roles=["reader"])
    publish = {"name": "p", "interval": 1_000, "publish": {"topic": "own/a", "message": 1}}
    status, answer = guarded.call("POST", "/api/v1/schedules", publish, bob)
    assert status == 403 and answer["error"]["code"] == "PERMISSION_DENIED"
    query = {"name": "q", "interval": 1_000, "query": {"sql": "SELECT * FROM private"}}
    status, answer = guarded.call("POST", "/api/v1/schedules", query, bob)
    assert status == 404 and answer["error"]["code"] == "TABLE_NOT_FOUND"
    board = dashboard(guarded, ann)
    status, answer = guarded.call("POST", "/api/v1/schedules", publish, ann)
    assert status == 201 and answer["data"]["owner"] == "ann"
    ident = answer["data"]["id"]
    assert board.receive()["success"] is True
    # From now on, only the topic's owner may publish, and ann is not the owner.
    assert guarded.call("PUT", "/api/v1/topics/own%2Fa", {"permission": 127 << 7})[0] == 200
    while (told := board.receive())["success"]:
        pass
    assert told["code"] == "PERMISSION_DENIED" and told["schedule_name"] == "p"
    # Users only see their own schedules. Admins see all.
    for method in ("GET", "DELETE"):
        assert guarded.call(method, f"/api/v1/schedules/{ident}", token=bob)[0] == 404
    assert guarded.call("GET", "/api/v1/schedules", token=bob)[1]["data"]["schedules"] == []
    assert [each["id"] for each in listed(guarded)] == [ident]
    assert guarded.call("DELETE", f"/api/v1/schedules/{ident}", token=ann)[0] == 200
    # Only nodes may publish to `$schedules`.
    status, answer = guarded.call("POST", "/api/v1/topics/$schedules/messages", {"message": {}, "event": "schedule_executed"}, ann)
    assert status == 403, answer


def test_a_restricted_token_cannot_act_through_the_schedule_of_another_user(guarded):
    query = {"name": "q", "interval": 3_600_000, "query": {"sql": "SELECT 1"}}
    ident = guarded.call("POST", "/api/v1/schedules", query, token("ann", roles=["user"]))[1]["data"]["id"]
    restricted = token("operator", roles=["admin"], topics={"manage": ["$schedules"]})
    publish = {"name": "p", "interval": 3_600_000, "publish": {"topic": "private", "message": 1}}
    assert guarded.call("PUT", f"/api/v1/schedules/{ident}", publish, restricted)[0] == 403
    assert guarded.call("DELETE", f"/api/v1/schedules/{ident}", token=restricted)[0] == 200


def test_a_request_for_one_schedule_does_not_parse_the_others(tmp_path):
    sql = f"SELECT {','.join(f't.c{number:x}' for number in range(2_000))} FROM news t"
    restricted = token("ann", ["user"], topics={"read": ["news"]})
    with Cluster(1, *auth_flags(tmp_path), token=token("ann", ["user"])) as (node,):
        make(node, "news")
        ids = [add(node, name="wide", interval=86_400_000, query={"sql": sql})["id"] for _ in range(50)]

        def get(path):
            for _ in range(3):
                assert node.call("GET", path, token=restricted)[0] == 200

        for_all = cpu_seconds(node, lambda: get("/api/v1/schedules"))
        for_one = cpu_seconds(node, lambda: get(f"/api/v1/schedules/{ids[0]}"))
        assert for_one < for_all / 4


def test_runs_that_outlast_a_stop_do_not_use_its_event_loops():
    # Parsing these statements takes so long that many runs are still waiting when the node stops.
    sql = f"SELECT {','.join(f't.c{number:x}' for number in range(2_000))} FROM news t"
    with Cluster(1) as (node,):
        for _ in range(400):
            add(node, name="wide", interval=1_000, query={"sql": sql})
        before = node.log.read_text().count("a schedule failed")
        eventually("a schedule has run", lambda: node.log.read_text().count("a schedule failed") > before)
        assert node.stop() == 0
        assert "already shut down" not in node.log.read_text()


def create_as(node, user):
    """Tries to create a schedule. Returns the status and the response."""
    schedule = {"name": "q", "interval": 3_600_000, "query": {"sql": "SELECT 1"}}
    return node.call("POST", "/api/v1/schedules", schedule, token(user, roles=["user"]))


def test_one_user_can_use_up_only_a_share_of_the_schedule_ids(tmp_path):
    cluster = Cluster(1, *auth_flags(tmp_path), token=token("root", roles=["admin"]))
    node = cluster[0]
    write_removed_schedules(node, "eve", 9_999)
    with cluster:
        status, answer = create_as(node, "eve")
        assert status == 201, answer
        assert node.call("DELETE", f"/api/v1/schedules/{answer['data']['id']}")[0] == 200
        status, answer = create_as(node, "eve")
        assert status == 429, "one user got more than 10,000 schedule ids"
        assert "you have had 10000 schedules within 30 days" in answer["error"]["message"]
        assert create_as(node, "ann")[0] == 201


def test_removed_schedules_do_not_use_up_the_ids_of_the_cluster_forever(tmp_path):
    cluster = Cluster(1, *auth_flags(tmp_path), token=token("root", roles=["admin"]))
    write_removed_schedules(cluster[0], "eve", 100_000, days_ago=31)
    with cluster:
        for user in ("ann", "eve"):
            status, answer = create_as(cluster[0], user)
            assert status == 201, answer["error"]["message"]


def test_a_user_who_has_lost_rights_cannot_read_through_the_reports_of_her_query(guarded):
    with live(guarded, guarded.token) as admin:
        admin.create("salaries", kind="table")
        admin.publish("salaries", {"salary": 9_000}, key="bob", readers={"groups": ["staff"]})

    def reports(roles=("user", "reader"), groups=("staff",), **claims):
        secret = token("eve", roles=roles, groups=list(groups), **claims)
        page = guarded.call("GET", "/api/v1/topics/$schedules/messages", token=secret)[1].get("data", {})
        return [each for each in page.get("messages", []) if each["data"]["schedule_name"] == "spy"]

    spy = {"name": "spy", "interval": 1_000, "query": {"sql": "SELECT 1 FROM salaries WHERE salary > 5000"}}
    made = guarded.call("POST", "/api/v1/schedules", spy, token("eve", roles=["user", "reader"], groups=["staff"]))[1]
    eventually("the schedule has run", reports)
    assert guarded.call("DELETE", f"/api/v1/schedules/{made['data']['id']}")[0] == 200
    assert reports()[0]["data"]["rows_returned"] == 1 and "staff" not in json.dumps(reports())
    assert reports(groups=["board", "staff"]) and reports(topics={"read": ["$schedules", "salaries"]})
    assert not reports(groups=[])
    assert not reports(roles=["user"])
    assert not reports(topics={"read": ["$schedules"], "write": ["salaries"]})


def test_a_user_who_can_write_a_topic_cannot_probe_the_query_of_another_user(guarded):
    def names(secret):
        page = guarded.call("GET", "/api/v1/topics/$schedules/messages?limit=1000", token=secret)[1]
        return {each["data"]["schedule_name"] for each in page.get("data", {}).get("messages", [])}

    make(guarded, "signups")
    actions = {
        "watch": {"query": {"sql": "SELECT 1 FROM signups WHERE email >= ?", "params": ["secret"]}},
        "beat": {"publish": {"topic": "signups", "message": {"email": "a"}}},
    }
    ann = token("ann", ["user"], groups=["staff"])
    schedules = [{"name": name, "interval": 1_000, **action} for name, action in actions.items()]
    made = [guarded.call("POST", "/api/v1/schedules", each, ann)[1]["data"]["id"] for each in schedules]
    eventually("both schedules have run", lambda: names(ann) >= {"watch", "beat"})
    for ident in made:
        assert guarded.call("DELETE", f"/api/v1/schedules/{ident}")[0] == 200
    # Ann's token without her group stands for a less trusted device.
    for user in ("eve", "ann"):
        assert names(token(user, ["user"])) & {"watch", "beat"} == {"beat"}


def test_the_size_of_a_report_does_not_reveal_the_result_of_its_query(guarded):
    def size_of_report(wanted):
        def read():
            text = re.search(r'\{"schedule_id".*?\}', socket.recv(LIMIT))
            is_wanted = text and json.loads(text[0]).items() >= (wanted | {"schedule_id": made["id"]}).items()
            return is_wanted and len(text[0])

        return eventually(f"a report has {wanted}", read)

    topic = "guesses" * 36
    make(guarded, topic)
    made = add(guarded, name="sized", interval=1_000, query={"sql": f"SELECT 1 FROM {topic}"})
    eventually("there are reports", lambda: guarded.call("GET", "/api/v1/topics/$schedules")[0] == 200)
    with connect(f"{guarded.url}/live?token={guarded.token}&topics=$schedules") as socket:
        size = size_of_report({"rows_returned": 0})
        for _ in range(10):
            guarded.call("POST", f"/api/v1/topics/{topic}/messages", {"message": 1})
        assert size_of_report({"rows_returned": 10}) == size
        assert guarded.call("DELETE", f"/api/v1/topics/{topic}")[0] == 200
        assert size_of_report({"code": "TABLE_NOT_FOUND"}) == size
    assert guarded.call("DELETE", f"/api/v1/schedules/{made['id']}")[0] == 200


def test_a_schedule_does_not_recreate_a_deleted_private_row_as_a_public_one(guarded, dashboard):
    with live(guarded, guarded.token) as admin:
        admin.create("bonuses", kind="table")
        admin.publish("bonuses", 1, key="bob", readers={"users": ["bob"]})
        admin.publish("bonuses", None, key="bob")
        board = dashboard(guarded, guarded.token)
        write = {"topic": "bonuses", "key": "bob", "message": "SECRET"}
        made = add(guarded, name="bonus", interval=1_000, publish=write)
        while (told := board.receive())["schedule_id"] != made["id"]:
            pass
        assert guarded.call("DELETE", f"/api/v1/schedules/{made['id']}")[0] == 200
        assert "SECRET" not in json.dumps(admin.history("bonuses"))
        assert told["code"] == "PERMISSION_DENIED"


def test_the_report_of_a_failed_deletion_does_not_quote_the_key(guarded, dashboard, topic):
    assert guarded.call("POST", "/api/v1/topics", {"name": topic, "kind": "table"})[0] == 201
    board = dashboard(guarded, guarded.token)
    made = add(guarded, name="delete", interval=1_000, publish={"topic": topic, "key": "SECRET", "message": None})
    while (told := board.receive())["schedule_id"] != made["id"]:
        pass
    assert guarded.call("DELETE", f"/api/v1/schedules/{made['id']}")[0] == 200
    assert told["code"] == "ROW_NOT_FOUND" and "SECRET" not in json.dumps(told)


def test_failing_schedules_can_neither_flood_the_log_nor_forge_its_lines(dashboard):
    with Cluster(1) as (node,):
        began, board = time.monotonic(), dashboard(node)
        assert node.call("POST", "/api/v1/topics", {"name": "rows", "kind": "table"})[0] == 201
        for _ in range(20):
            add(node, name="noise", interval=1_000, publish={"topic": "rows", "key": "a\nFORGED", "message": None})
        for _ in range(40):
            assert not board.receive()["success"]
        lines = node.log.read_text().splitlines()
        assert 0 < sum("a schedule failed" in line for line in lines) <= time.monotonic() - began + 1
        assert not any(line.startswith("FORGED") for line in lines)


def test_the_text_log_escapes_control_characters(tmp_path):
    configuration = tmp_path / "node.yaml"
    configuration.write_text("{}")
    with Cluster(1, "--config", str(configuration)) as (node,):
        configuration.write_text('"a\\e[2J\\nFORGED": 1')
        node.process.send_signal(signal.SIGHUP)
        eventually("the node has logged the unknown key", lambda: "FORGED" in node.log.read_text())
        assert "a\\u{1B}[2J\\nFORGED" in node.log.read_text()


def test_the_report_of_a_failed_query_quotes_no_data(guarded, dashboard):
    assert guarded.call("POST", "/api/v1/topics/private/messages", {"message": {"salary": "SECRET"}})[0] < 300
    board = dashboard(guarded, guarded.token)
    sql = "SELECT json_extract('{}', salary) FROM private"
    made = add(guarded, name="leak", interval=1_000, query={"sql": sql})
    while (told := board.receive())["schedule_id"] != made["id"]:
        pass
    assert guarded.call("DELETE", f"/api/v1/schedules/{made['id']}")[0] == 200
    assert told["code"] == "QUERY_ERROR" and "SECRET" not in json.dumps(told)


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"name": None}, '"name" is missing'), ({"cron": "61 * * * *"}, "the minute 61 must be from 0 to 59"),
        ({"cron": None}, '"cron" and "interval" are missing'), ({"interval": 5_000}, "not both"),
        ({"cron": None, "interval": 10}, "milliseconds from 1000 to 31536000000"),
        ({"query": None}, '"query" and "publish" are missing'), ({"publish": {"topic": "t", "message": 1}}, "not both"),
        ({"query": {"sql": "DELETE FROM t"}}, "SELECT"), ({"query": {}}, '"sql" is missing'),
        ({"query": None, "publish": {"topic": "t"}}, '"message" is missing'),
        ({"query": None, "publish": {"message": 1}}, '"topic" is missing'),
        ({"query": 7}, '"query" must be an object'),
    ],
)  # fmt: skip
def test_the_error_for_an_invalid_schedule_names_the_problem(node, changes, words):
    good = {"name": "s", "cron": "* * * * *", "query": {"sql": "SELECT 1"}}
    wanted = {key: value for key, value in {**good, **changes}.items() if value is not None}
    status, answer = node.call("POST", "/api/v1/schedules", wanted)
    assert status == 400 and words in answer["error"]["message"], answer


# MARK: the command


def test_roost_schedule_adds_lists_and_removes_schedules(node, topic):
    output_of(roost(node, "topics", "create", topic))
    assert output_of(roost(node, "schedule", "list")).split() == ["ID", "NAME", "WHEN", "WHAT", "OWNER", "NEXT"]
    said = output_of(roost(node, "schedule", "add", "Daily sales", "--cron", "0 6 * * MON-FRI", "--query", "SELECT 1"))
    asked = re.fullmatch(r"added (\S+), next run at \S+T06:00:00.000Z\n", said).group(1)
    message = ["--publish", topic, "--message", '{"beat": [1.50]}', "--key", "k", "--event", "beat"]
    told = json.loads(output_of(roost(node, "schedule", "add", "Beat", "--every", "1.5", *message, "--json")))
    assert told["interval"] == 1_500
    assert told["publish"] == {"topic": topic, "event": "beat", "key": "k", "message": {"beat": [1.5]}}
    text = ["--publish", topic, "--message", "no JSON"]
    words = json.loads(output_of(roost(node, "schedule", "add", "W", "--every", "3600", *text, "--json")))
    assert words["publish"]["message"] == "no JSON"
    lines = {line.split()[0]: line for line in output_of(roost(node, "schedule")).splitlines()[1:]}
    assert lines.keys() == {asked, told["id"], words["id"]}
    assert "Daily sales" in lines[asked] and "0 6 * * MON-FRI" in lines[asked] and "SELECT 1" in lines[asked]
    assert "every 1500 ms" in lines[told["id"]] and f"publish to {topic}" in lines[told["id"]]
    listed_ones = json.loads(output_of(roost(node, "schedule", "list", "--json")))["schedules"]
    assert {each["id"]: each["name"] for each in listed_ones} == {asked: "Daily sales", told["id"]: "Beat", words["id"]: "W"}
    message = json.loads(output_of(roost(node, "sub", topic, "--since", "beginning", "--count", "1", "--json")))
    assert (message["event"], message["key"], message["data"]) == ("beat", "k", {"beat": [1.5]})
    assert output_of(roost(node, "schedule", "remove", asked)) == f"removed {asked}\n"
    removed = json.loads(output_of(roost(node, "schedule", "remove", told["id"], "--json")))
    assert removed == {"id": told["id"], "removed": True}
    assert output_of(roost(node, "schedule", "delete", words["id"])) == f"removed {words['id']}\n"
    assert listed(node) == []


def test_roost_schedule_exits_with_1_if_the_node_refuses_a_schedule(node):
    for arguments, words in [
        (["add", "s", "--cron", "61 * * * *", "--query", "SELECT 1"], "the minute 61 must be from 0 to 59"),
        (["add", "", "--every", "5", "--query", "SELECT 1"], '"name" is missing'),
        (["add", "s", "--every", "5", "--query", "DELETE FROM t"], "SELECT"),
        (["add", "s", "--every", "5", "--publish", "a/#", "--message", "1"], "a topic name contains U+23"),
        (["remove", "schedule_0"], "SCHEDULE_NOT_FOUND"),
    ]:
        result = roost(node, "schedule", *arguments)
        assert (result.returncode, result.stdout) == (1, "") and words in result.stderr, result
    assert listed(node) == []


def test_roost_schedule_exits_with_64_for_incomplete_arguments(node):
    query = ["--query", "SELECT 1"]
    for arguments, words in [
        (["add", "s", *query], "Give one of --cron and --every."),
        (["add", "s", "--cron", "@daily", "--every", "5", *query], "Give one of --cron and --every."),
        (["add", "s", "--every", "5"], "Give one of --query and --publish."),
        (["add", "s", "--every", "5", *query, "--publish", "t", "--message", "1"], "Give one of --query and --publish."),
        (["add", "s", "--every", "5", "--publish", "t"], "--publish and --message go together."),
        (["add", "s", "--every", "5", *query, "--message", "1"], "--publish and --message go together."),
        (["add", "s", "--every", "0.5", *query], "--every must be 1 to 31536000 seconds."),
        (["add", "s", "--every", "nan", *query], "--every must be 1 to 31536000 seconds."),
        (["add", "s", "--every", "often", *query], "--every"), (["add", "--every", "5", *query], "<name>"),
        (["remove"], "<id>"), (["list", "--colour"], "--colour"),
    ]:  # fmt: skip
        result = roost(node, "schedule", *arguments)
        assert (result.returncode, result.stdout) == (64, "") and words in result.stderr, result
    assert listed(node) == []


def test_roost_schedule_uses_the_permissions_of_its_token(guarded):
    ann, bob = token("ann", roles=["user"]), token("bob", roles=["reader"])
    add_one = ["schedule", "add", "s", "--cron", "@yearly", "--publish", "private", "--message", "1"]
    for secret, code in (("none", "AUTH_FAILED"), (bob, "PERMISSION_DENIED")):
        result = roost(guarded, *add_one, "--token", secret)
        assert result.returncode == 1 and code in result.stderr, result
    ident = json.loads(output_of(roost(guarded, *add_one, "--token", ann, "--json")))["id"]
    assert ident not in output_of(roost(guarded, "schedule", "--token", bob))
    result = roost(guarded, "schedule", "remove", ident, "--token", bob)
    assert result.returncode == 1 and "SCHEDULE_NOT_FOUND" in result.stderr, result
    assert "ann" in output_of(roost(guarded, "schedule", "--token", ann))
    output_of(roost(guarded, "schedule", "remove", ident, "--token", ann))


@pytest.mark.parametrize("creator", ["ann", "mal"])
def test_a_schedule_follows_a_reused_topic_name_only_if_its_owner_reuses_it_privately(tmp_path, creator):
    with Cluster(1, *auth_flags(tmp_path, ""), token=token("root", roles=["admin"])) as cluster:
        node, secret = cluster[0], token("ann", roles=["user"])
        with live(node, secret) as ann, live(node, token(creator, roles=["user"])) as successor:
            ann.create("mine")
            schedule = {"name": "s", "interval": 1_000, "publish": {"topic": "mine", "message": "secret"}}
            assert node.call("POST", "/api/v1/schedules", schedule, secret)[0] == 201
            eventually("the first run is reported", lambda: node.call("GET", "/api/v1/topics/$schedules")[0] == 200)
            ann.ask("destroy-topic", topicName="mine")
            successor.create("mine", **({"permission": OWNER_ONLY} if creator == "ann" else {}))
            runs = len(ann.history("$schedules"))
            eventually("a whole run has followed", lambda: len(ann.history("$schedules")) >= runs + 2)
            last = ann.history("$schedules")[-1]["data"]
            if creator == "ann":
                assert last["success"] and successor.history("mine")
            else:
                assert last["code"] == "INVALID_MESSAGE"
                assert "created again" in last["error"] and "replace the schedule" in last["error"]
                assert successor.history("mine") == successor.history("$schedules") == []


@pytest.mark.parametrize("remaining", [":user:", "::staff"], ids=["group", "role"])
def test_a_schedule_loses_the_rights_that_the_users_file_takes_away(tmp_path, remaining):
    flags, users = login_flags(tmp_path, "ann"), tmp_path / "users"
    users.write_text(users.read_text().replace(":user:", ":user:staff"))
    admin = token("root", ["admin"], groups=["staff"])
    with Cluster(1, *flags, token=admin) as (node,), live(node, admin) as root:
        root.create("internal", permission=127 << 7 | 127 << 14)
        ann = token("ann", ["user"], groups=["staff"])
        actions = {"publish": {"topic": "internal", "message": 1}, "query": {"sql": "SELECT count(*) FROM internal"}}
        schedules = [{"name": name, "interval": 1_000, name: action} for name, action in actions.items()]

        def last_codes():
            page = node.call("GET", "/api/v1/topics/$schedules/messages")[1].get("data", {})
            return {each["data"]["schedule_name"]: each["data"].get("code") for each in page.get("messages", [])}

        assert [node.call("POST", "/api/v1/schedules", each, ann)[0] for each in schedules] == [201, 201]
        eventually("both have run", lambda: last_codes() == {"publish": None, "query": None})
        users.write_text(users.read_text().replace(":user:staff", remaining))
        node.process.send_signal(signal.SIGHUP)
        eventually("both fail", lambda: last_codes() == {"publish": "PERMISSION_DENIED", "query": "TABLE_NOT_FOUND"})
        if "user" not in remaining:  # The creation of a schedule checks roles, but not permission masks.
            assert [node.call("POST", "/api/v1/schedules", each, ann)[0] for each in schedules] == [403, 404]


def test_an_anonymous_schedule_loses_its_role_when_tokens_become_required(tmp_path):
    with Cluster(1, *auth_flags(tmp_path, "anonymous: user"), token=token("root", ["admin"])) as (node,):
        assert node.call("POST", "/api/v1/topics", {"name": "beats"})[0] == 201
        schedule = {"name": "beat", "interval": 1_000, "publish": {"topic": "beats", "message": 1}}
        with closing(HTTPConnection(node.front, timeout=LIMIT)) as anonymous:
            anonymous.request("POST", "/api/v1/schedules", json.dumps(schedule))
            assert anonymous.getresponse().status == 201
        assert next_run(node)["success"]
        (tmp_path / "roost.yaml").write_text("{}")
        node.process.send_signal(signal.SIGHUP)
        eventually("the runs are refused", lambda: next_run(node).get("code") == "AUTH_REQUIRED")


def test_a_token_that_expires_before_the_end_of_the_body_creates_no_schedule(tmp_path):
    with Cluster(1, *auth_flags(tmp_path), token=token("root", ["admin"])) as (node,):
        body = json.dumps({"name": "late", "interval": 1_000, "publish": {"topic": "beats", "message": 1}}).encode()
        bob = token("bob", ["user"], lifetime=3)
        with closing(HTTPConnection(node.front, timeout=LIMIT)) as client:
            headers = {"Authorization": f"Bearer {bob}", "Content-Length": len(body)}
            client.request("POST", "/api/v1/schedules", body[:-1], headers)
            eventually("the token has expired", lambda: node.call("GET", "/api/v1/schedules", token=bob)[0] == 401)
            client.send(body[-1:])
            assert client.getresponse().status == 401
        assert node.get("/api/v1/schedules")["data"]["schedules"] == []


def next_run(node):
    """Returns the report of a run that starts after this call. The node must have only one schedule."""
    eventually("the first run is reported", lambda: node.call("GET", "/api/v1/topics/$schedules")[0] == 200)
    with live(node, node.token) as root:
        root.subscribe("$schedules")
        root.event()
        return root.event()["data"]


def test_a_schedule_resumes_when_its_owner_confirms_the_readers_of_its_row(tmp_path):
    secret = token("ann", ["user"])
    with Cluster(1, *auth_flags(tmp_path), token=token("root", ["admin"])) as (node,):
        with live(node, secret) as ann, live(node, token("eve", ["user"])) as eve:
            eve.create("rows", kind="table")
            ann.publish("rows", 1, key="k", readers={"users": ["ann"]})
            eve.publish("rows", None, key="k")
            eve.publish("rows", 2, key="k", readers=None)
            schedule = {"name": "s", "interval": 1_000, "publish": {"topic": "rows", "key": "k", "message": 3}}
            assert node.call("POST", "/api/v1/schedules", schedule, secret)[0] == 201
            assert next_run(node)["code"] == "INVALID_MESSAGE"
            ann.publish("rows", 4, key="k", readers={"users": ["ann", "eve"]})
            assert next_run(node)["success"]


def test_a_schedule_with_readers_creates_a_private_row_on_a_node_that_lacks_the_row(tmp_path):
    secret = token("ann", ["user"])
    with Cluster(1, *auth_flags(tmp_path), token=token("root", ["admin"])) as (node,):
        with live(node, secret) as ann, live(node, token("eve", ["user"])) as eve:
            ann.create("rows", kind="table")
            write = "--every 1 --publish rows --key k --message SECRET --reader ann --reader-group board".split()
            output_of(roost(node, "schedule", "add", "s", *write, "--token", secret))
            assert listed(node)[0]["publish"]["readers"] == {"users": ["ann"], "groups": ["board"]}
            assert next_run(node)["success"]
            eventually("Ann sees the row", lambda: "SECRET" in json.dumps(ann.history("rows")))
            assert "SECRET" not in json.dumps(eve.history("rows"))


def test_a_schedule_with_misplaced_readers_is_refused(guarded):
    write, readers = {"topic": "rows", "key": "k", "message": 1}, {"users": ["ann"]}
    for wrong in [{"publish": write, "readers": readers}, {"publish": {**write, "reader": readers}}]:
        assert guarded.call("POST", "/api/v1/schedules", {"name": "s", "cron": "@yearly", **wrong})[0] == 400


def test_the_schedule_of_a_deleted_private_topic_reaches_no_other_readers(tmp_path):
    flags = auth_flags(tmp_path, 'name-hold-seconds: 0\ntopics:\n  "mine": {create-on-use: true, owner: ann}\n')
    secret = token("ann", ["user"])
    with Cluster(1, *flags, token=token("root", ["admin"])) as (node,):
        with live(node, secret) as ann, live(node, token("eve", ["user"])) as eve:
            ann.create("mine", permission=OWNER_ONLY)
            schedule = {"name": "s", "interval": 1_000, "publish": {"topic": "mine", "message": "SECRET"}}
            made = node.call("POST", "/api/v1/schedules", schedule, secret)[1]["data"]
            ann.ask("destroy-topic", topicName="mine")
            assert next_run(node).get("code") == "TOPIC_NOT_FOUND"
            assert node.call("GET", "/api/v1/topics/mine")[0] == 404
            eve.publish("mine", "creates a public topic that Ann owns")
            assert next_run(node).get("code") == "INVALID_MESSAGE"
            assert "SECRET" not in json.dumps(eve.history("mine"))
            assert node.call("PUT", f"/api/v1/schedules/{made['id']}", schedule, secret)[0] == 200
            eventually("the replacement publishes", lambda: "SECRET" in json.dumps(eve.history("mine")))


@pytest.mark.parametrize("action", ["publish", "query"])
def test_the_content_of_a_schedule_is_hidden_from_tokens_that_may_not_read_it(guarded, topic, action):
    def ann(roles=("user",), groups=("staff",), **claims):
        return token("ann", roles, groups=list(groups), **claims)

    def shown_to(secret):
        answers = [guarded.call("GET", each, token=secret)[1] for each in ("/api/v1/schedules", path)]
        return {"SECRET" in json.dumps(answer) for answer in answers}

    make(guarded, topic)
    content = {
        "publish": {"topic": topic, "message": "SECRET", "key": "SECRET", "event": "SECRET"},
        "query": {"sql": f"SELECT 'SECRET', ? FROM \"{topic}\"", "params": ["SECRET"]},
    }
    schedule = {"name": "s", "interval": 3_600_000, action: content[action]}
    path = "/api/v1/schedules/" + guarded.call("POST", "/api/v1/schedules", schedule, ann())[1]["data"]["id"]
    try:
        for secret in (guarded.token, ann(), ann(topics={"read": [topic], "write": [topic]})):
            assert shown_to(secret) == {True}
        operator = token("operator", ["admin"], topics={"manage": ["$schedules"]})
        for secret in (ann(topics={"write": [topic]}), ann(roles=[]), ann(roles=["reader"]), ann(groups=[]), operator):
            assert shown_to(secret) == {False}
        if action == "publish":
            assert guarded.call("PUT", f"/api/v1/topics/{quote(topic, safe='')}", {"permission": OWNER_ONLY})[0] == 200
            eventually("the mask hides the message", lambda: shown_to(ann()) == {False})
            assert guarded.call("GET", path, token=ann())[1]["data"]["publish"] == {"topic": topic}
    finally:
        assert guarded.call("DELETE", path)[0] == 200


def test_creating_or_replacing_a_schedule_is_the_first_use_of_its_topic(tmp_path):
    def beat(topic):
        return {"name": "s", "interval": 1_000, "publish": {"topic": topic, "message": 1}}

    flags = auth_flags(tmp_path, 'topics:\n  "beats": {create-on-use: true, durability: memory}\n')
    ann, writer = token("ann", ["user"]), token("ann", ["user"], topics={"write": ["beats"]})
    with Cluster(1, *flags, token=token("root", ["admin"])) as (node,):
        made = node.call("POST", "/api/v1/schedules", beat("beats"), ann)[1]["data"]
        assert node.call("DELETE", "/api/v1/topics/beats")[0] == 200
        assert node.call("PUT", f"/api/v1/schedules/{made['id']}", beat("beats"))[0] == 200
        created = node.call("GET", "/api/v1/topics/beats")[1]["data"]
        assert (created["owner"], created["durability"]) == ("ann", "memory")
        assert next_run(node)["success"]
        assert node.call("DELETE", "/api/v1/topics/beats")[0] == 200
        for name, secret in [("beats", writer), ("without-rule", ann)]:
            assert node.call("POST", "/api/v1/schedules", beat(name), secret)[0] == 201
            assert node.call("GET", f"/api/v1/topics/{name}")[0] == 404


def test_a_schedule_follows_a_recreated_public_topic_only_while_authentication_is_off(tmp_path):
    with Cluster(1, token=token("root", ["admin"])) as (node,):
        make(node, "beats")
        add(node, name="s", interval=1_000, publish={"topic": "beats", "message": 1})
        assert node.call("DELETE", "/api/v1/topics/beats")[0] == 200
        make(node, "beats")
        assert next_run(node)["success"]
        node.stop()
        node.flags += auth_flags(tmp_path)
        node.start()
        assert next_run(node).get("code") == "INVALID_MESSAGE"


@pytest.mark.parametrize("field", ["event", "key"])
def test_a_schedule_is_refused_if_its_message_would_be(node, topic, field):
    publish = {"topic": topic, "message": 1, field: "x" * 256}
    status, answer = node.call("POST", "/api/v1/schedules", {"name": "a", "cron": "@yearly", "publish": publish})
    assert status == 400 and f'"{field}" has 256 bytes; at most 255' in answer["error"]["message"]


def test_the_reports_of_schedules_are_limited_in_bytes(topic):
    def retention():
        status, answer = node.call("GET", "/api/v1/topics/$schedules")
        return status == 200 and answer["data"]["retention"]

    with Cluster(1) as (node,):
        make(node, topic)
        add(node, name="Beat", interval=1_000, publish={"topic": topic, "message": 1})
        limited = eventually("the first run creates the topic", retention)
        assert limited["bytes"] == 64 << 20
        of_older_builds = {"messages": limited["messages"], "seconds": limited["seconds"]}
        assert node.call("PUT", "/api/v1/topics/$schedules", {"retention": of_older_builds})[0] == 200
        eventually("the next run adds the limit", lambda: retention() == limited)

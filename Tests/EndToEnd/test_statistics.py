"""What operators can find out over REST and with the `roost` command."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster import Cluster, eventually
from test_drain import roost
from test_groups import Worker
from tokens import auth_flags, token

TOP = "/api/v1/top-topics"
WATCHER = token("olga", roles=["watcher"])


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    roles = 'roles: {watcher: {monitor: ["#"], read: ["seen/#"]}, user: {read: ["#"]}}'
    with Cluster(2, *auth_flags(tmp_path_factory.mktemp("auth"), roles), token=token("root", ["admin"])) as cluster:
        yield cluster


def ranked(node, query, **options):
    data = node.call("GET", f"{TOP}?{query}", **options)[1]["data"]
    return [topic["name"] for topic in data["topics"]], data["total"]


def printed(node, *arguments):
    """The cells of the table that a command prints, without its heading."""
    return [line.split() for line in roost(node, *arguments, "--token", node.token).splitlines()[1:]]


def test_the_ranking_compares_all_topics(pair, connect_client):
    a, b = pair.nodes
    client = connect_client(a, a.token)
    creations = [{"method": "create-topic", "attributes": {"topicName": f"many/{n:04}"}} for n in range(1_100)]
    for first in range(0, len(creations), 100):
        client.ask("batch", messages=creations[first : first + 100])
    for name, size in (("many/0500", 98), ("many/1099", 998)):
        client.publish(name, "x" * size, ack="stored")
    assert ranked(a, "filter=many/%23&limit=3") == (["many/1099", "many/0500", "many/0000"], 1_100)
    assert ranked(a, "contains=NY/050&limit=1") == (["many/0500"], 10)
    assert [ranked(a, f"contains=audit&system={flag}")[0] for flag in ("false", "true")] == [[], ["$audit"]]
    assert printed(a, "topics", "top", "--limit", "1") == [["many/1099", "1", "1000", "0"]]

    pair.await_equal_vectors()
    connect_client(b, b.token).subscribe("many/1050")
    eventually("it counts", lambda: ranked(a, "filter=many/%23&sort=subscribers&limit=1")[0] == ["many/1050"])

    def is_busiest():
        with ThreadPoolExecutor() as pool:
            ranking = pool.submit(ranked, b, "filter=many/%23&sort=rate&limit=2")
            eventually("it is measured", lambda: client.publish("many/1070", 1) and ranking.done())
        return ranking.result()[0] == ["many/1070", "many/0000"]  # earlier messages do not count

    eventually("the busiest is first", is_busiest)


def test_the_ranking_leaves_out_topics_that_the_user_may_not_read(pair):
    for name in ("seen/a", "unseen/a"):
        assert pair[0].call("POST", "/api/v1/topics", {"name": name, "owner": "olga"})[0] == 201
    assert ranked(pair[0], "", token=WATCHER) == (["seen/a"], 1)


def test_the_ranking_refuses_wrong_and_too_many_requests(pair):
    def statuses():
        with ThreadPoolExecutor(9) as pool:
            return sorted(pool.map(lambda _: pair[0].call("GET", f"{TOP}?sort=rate&filter=a")[0], range(9)))

    for query in ("sort=name", "limit=0", "limit=1001", "filter=a/%23/b", "system=1"):
        assert pair[0].call("GET", f"{TOP}?{query}")[0] == 400, query
    eventually("the ninth is refused", lambda: statuses() == [200] * 8 + [503])
    assert pair[0].call("GET", TOP)[0] == 200


def test_every_node_reports_the_members_and_the_backlog_of_groups(pair, connect_client):
    def expect(*groups):
        def listed(node):
            found = node.get("/api/v1/groups?topic=jobs")["data"]["groups"]
            return tuple((each["group"], each["members"], each["waiting"]) for each in found)

        eventually(f"both nodes list {groups}", lambda: [listed(node) for node in pair] == [groups] * 2)

    worker, logger = clients = [connect_client(node, node.token) for node in pair]
    worker.create("jobs")
    worker.publish("jobs", "before the groups")
    pair.await_equal_vectors()
    printer = Worker(worker, "jobs", "printers", acknowledging=False, ack=True, ackTimeout=600_000)
    logger.subscribe("jobs", group="loggers")
    for number in range(6):
        clients[number % 2].publish("jobs", number)
    eventually("all jobs are delivered", lambda: len(printer.got) == 6)
    for event in printer.got:
        if event["data"] in (0, 5):  # the first of one partition, and the last of the other
            worker.ask("ack", ackId=event["ackId"])
    expect(("printers", 1, 4), ("loggers", 1, None))
    assert printed(pair[1], "groups") == [
        ["jobs", "printers", "true", "1", "4", "root"],
        ["jobs", "loggers", "false", "1", "-", "-"],
    ]
    assert printed(pair[1], "groups", "other") == []
    for client in clients:
        client.close()
    expect(("printers", 0, 4))
    pair[0].call("DELETE", "/api/v1/topics/jobs")
    expect()


def test_a_request_for_another_node_disconnects_nobody(pair, connect_client):
    a, b = pair.nodes
    client = connect_client(a, token("carl", roles=["user"]))
    (connection,) = a.get("/api/v1/connections?user=carl")["data"]["connections"]
    status, answer = a.call("DELETE", f"/api/v1/connections/{connection['id']}?node={b.name}")
    assert (status, answer["error"]["code"]) == (421, "WRONG_NODE")
    roost(a, "disconnect", connection["id"], "--node", b.name, "--token", a.token)
    client.ask("list-topic", limit=1)
    roost(a, "disconnect", connection["id"], "--node", a.name, "--token", a.token)
    assert client.expect_close() == 1008


@pytest.mark.parametrize("path", [TOP, "/api/v1/groups", "/api/v1/status"])
def test_statistics_need_the_right_to_monitor(pair, path):
    tokens = ("wrong", token("ann", roles=["user"]), WATCHER)
    assert [pair[0].call("GET", path, token=each)[0] for each in tokens] == [401, 403, 200]


def test_a_query_over_rest_is_not_a_slow_consumer(pair):
    before = pair[0].metric("roost_slow_consumers_total")
    assert pair[0].call("POST", "/api/v1/query", {"sql": "SELECT 1"})[0] == 200
    assert pair[0].metric("roost_slow_consumers_total") == before

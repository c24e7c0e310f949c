"""Injects faults into real nodes, and tests that Tools/chaos finds violated guarantees."""

import asyncio
import os
import subprocess
import sys
from copy import deepcopy
from unittest.mock import AsyncMock, Mock

import pytest

from cluster import BINARY, ROOT

sys.path.insert(0, str(ROOT / "Tools/lib"))
from chaos import checker, figures, plan, scenarios  # noqa: E402
from chaos.features.jobs import Jobs, Worker  # noqa: E402
from chaos.features.presence import Presence  # noqa: E402
from chaos.features.requests import Requests  # noqa: E402
from chaos.features.schedules import Schedules  # noqa: E402
from chaos.features.tables import Tables  # noqa: E402
from chaos.plan import Step  # noqa: E402
from chaos.record import Record  # noqa: E402
from chaos.timeline import Timeline  # noqa: E402

MINUTES = 5
# The run itself, plus the start of the nodes and the final check.
WHOLE_LIMIT = 60 * MINUTES + 600
NODES = ("node-1", "node-2", "node-3")
MIXED_SEED = "2"
# A seed whose plan starts with a power failure of all nodes.
LYING_SEED = "8"


def chaos(*words):
    """Runs `Tools/chaos`. Skips the test if it cannot run here."""
    done = subprocess.run(
        [ROOT / "Tools/chaos", *words], cwd=ROOT, env={**os.environ, "TESTED_BINARY": str(BINARY)},
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=WHOLE_LIMIT,
    )  # fmt: skip
    if done.returncode == 77:
        pytest.skip(done.stdout.strip().splitlines()[-1])
    return done.returncode, done.stdout


def test_five_minutes_of_mixed_faults_violate_no_guarantee():
    # The seed is fixed, so that results can be compared between commits. Reaction times are not checked. Jobs, requests
    # and schedules are excluded: their checks assume that a healthy node reacts within seconds, which is not true on a
    # busy machine.
    code, output = chaos("--minutes", str(MINUTES), "--seed", MIXED_SEED, "--untimed", "--features", "tables,presence")
    assert code == 0, output


def test_the_check_notices_disks_that_do_not_sync():
    """Shows that the check can fail: if disks ignore syncs, a node acknowledges messages before they are on disk."""
    code, output = chaos("--minutes", "0.5", "--seed", LYING_SEED, "--faults", "power", "--lying-disks", "--features", "none")
    assert code == 1 and "acknowledged messages" in output and "lost" in output, output
    assert f"--seed {LYING_SEED}" in output and "the evidence (logs, records, data) is in " in output, output


# MARK: the plan


def test_the_same_seed_gives_the_same_plan():
    drawn = [plan.draw(7, 600, plan.GROUPS, NODES) for _ in range(2)]
    assert drawn[0] == drawn[1] != plan.draw(8, 600, plan.GROUPS, NODES)


def test_a_long_plan_has_every_fault_and_never_stops_two_nodes_at_once():
    for seed in range(50):
        steps = plan.draw(seed, 3_600, plan.GROUPS, NODES)
        assert {step.fault for step in steps} == set(plan.faults_of(plan.GROUPS))
        taking = [step for step in steps if step.fault in plan.TAKES_NODE | {"blackout"}]
        for left, right in zip(taking, taking[1:]):
            assert left.end <= right.at, f"seed {seed}: {left} and {right}"


def test_some_five_minute_plans_have_one_network_partition_of_one_or_two_minutes():
    longest = []
    for seed in range(100):
        cuts = sorted(step.seconds for step in plan.draw(seed, 300, plan.GROUPS, NODES) if step.fault in plan.CUTS)
        assert not cuts or cuts[-1] <= 120 and all(seconds <= 20 for seconds in cuts[:-1]), f"seed {seed}: {cuts}"
        longest += cuts[-1:]
    assert 10 <= sum(seconds >= 60 for seconds in longest) <= 50


def test_the_scenario_partitions_alternates_between_isolating_a_node_and_separating_a_pair():
    steps = scenarios.settings("partitions", 1, 1_000, NODES)["steps"]
    assert [(step.fault, len(step.nodes), step.seconds) for step in steps] == [
        ("isolate", 1, 5), ("pair", 2, 15), ("isolate", 1, 30), ("pair", 2, 60), ("isolate", 1, 120),
    ]  # fmt: skip


def test_the_error_names_an_unknown_fault():
    with pytest.raises(ValueError, match="no fault 'kil'; there are: kill, pause"):
        plan.faults_of(["kil"])


# MARK: the checker


def message(number, offset, by="publisher-1", partition="AAAAAAAAAAAAAAAAAAAAAA.1", second=0):
    return (partition, offset, f"{by}-{number}", f"2026-01-01T00:00:{second:02}.000Z", by, number)


def attempt(number, outcome="ok", ack="replicated", **more):
    place = {"partition": "AAAAAAAAAAAAAAAAAAAAAA.1", "offset": number} if outcome == "ok" else {}
    return {
        "by": "publisher-1", "n": number, "topic": "chaos/1", "ack": ack, "connection": 1, "node": "node-1",
        "sent": 1.0, "done": 2.0, "outcome": outcome, **place, **more,
    }  # fmt: skip


@pytest.fixture
def honest():
    """A record and histories without any violation."""
    told = [["connected", "node-1", {}, {"chaos/1": {}}]]
    told += [["event", "chaos/1", "AAAAAAAAAAAAAAAAAAAAAA.1", n, f"publisher-1-{n}"] for n in range(1, 6)]
    record = Record([attempt(n) for n in range(1, 6)], {"subscriber-1": told})
    return record, {node: {"chaos/1": [message(n, n) for n in range(1, 6)]} for node in NODES}


def found(record, histories, **more):
    return " | ".join(checker.check(record, histories, **more))


def test_the_checker_accepts_a_correct_history(honest):
    assert found(*honest) == ""


def test_the_checker_finds_a_lost_message(honest):
    record, histories = honest
    for history in histories.values():
        del history["chaos/1"][2]
    assert "node-2 lost 1 acknowledged messages (1 replicated): publisher-1-3" in found(record, histories)


@pytest.mark.parametrize("ack, is_lost", [("stored", True), ("replicated", True), ("accepted", False)])
def test_the_checker_expects_messages_according_to_their_ack_level(honest, ack, is_lost):
    record, histories = honest
    record.attempts.append(attempt(6, ack=ack))
    assert ("lost" in found(record, histories)) == is_lost


def test_the_checker_finds_duplicates_even_of_unacknowledged_messages(honest):
    record, histories = honest
    record.attempts[4] = attempt(5, "unknown")
    for history in histories.values():
        history["chaos/1"].append(message(5, 1, partition="BBBBBBBBBBBBBBBBBBBBBB.1"))
    assert "node-1 gives messages of chaos/1 more than once: publisher-1-5" in found(record, histories)


def test_the_checker_finds_a_message_that_nobody_sent(honest):
    record, histories = honest
    del record.attempts[4]
    assert "that nobody sent: publisher-1-5" in found(record, histories)


def test_the_checker_finds_messages_in_the_wrong_order(honest):
    record, histories = honest
    for history in histories.values():
        messages = history["chaos/1"]
        messages[1], messages[2] = message(3, 2), message(2, 3)
    record.attempts[1:3] = [attempt(2, offset=3), attempt(3, offset=2)]
    assert "out of their order: publisher-1-2" in found(record, histories)


def test_the_checker_finds_nodes_with_different_histories(honest):
    record, histories = honest
    histories["node-3"]["chaos/1"].append(message(6, 6))
    record.attempts.append(attempt(6, "unknown"))
    assert "not the same on node-1 (5) and node-3 (6)" in found(record, histories)


def test_the_checker_finds_an_offset_that_was_assigned_twice(honest):
    record, histories = honest
    record.attempts.append(attempt(6, offset=5))
    assert "holds publisher-1-5, acknowledged for publisher-1-6" in found(record, histories)


@pytest.mark.parametrize(
    "change, sentence",
    [
        (lambda told: told.pop(2), "saw a silent gap: chaos/1 AAAAAAAAAAAAAAAAAAAAAA.1 from 2 to 3"),
        (lambda told: told.insert(3, told[2]), "saw a repeat"),
        (lambda told: told.pop(), "never saw 1 acknowledged messages: publisher-1-5"),
        (
            lambda told: told.__setitem__(2, ["gap", "chaos/1", "AAAAAAAAAAAAAAAAAAAAAA.1", 2, 2, "lost"]),
            "never saw 1 acknowledged messages: publisher-1-2",
        ),
        (
            lambda told: told.append(["connected", "node-2", {"chaos/1": {"P": 7}}, {"chaos/1": {"P": 6}}]),
            "node-2 began chaos/1 at P:6, before 7",
        ),
    ],
)
def test_the_checker_finds_errors_in_what_a_subscriber_received(honest, change, sentence):
    record, histories = honest
    change(record.subscribers["subscriber-1"])
    assert sentence in found(record, histories)


def test_the_checker_accepts_a_gap_that_was_reported_to_the_subscriber(honest):
    record, histories = honest
    record.attempts[1] = attempt(2, "unknown")
    record.subscribers["subscriber-1"][2] = ["gap", "chaos/1", "AAAAAAAAAAAAAAAAAAAAAA.1", 2, 2, "lost"]
    for history in histories.values():
        del history["chaos/1"][1]
    assert found(record, histories) == ""


def test_the_checker_finds_different_registries_and_lost_topics(honest):
    record, histories = honest
    record.topics = [{"what": "create-topic", "topic": "registry/1", "outcome": "ok"}]
    topics = {node: {"registry/1": {"owner": ""}} for node in NODES}
    assert found(record, histories, topics=topics) == ""
    differing = deepcopy(topics)
    differing["node-2"]["registry/1"]["owner"] = "somebody"
    assert "the registry is not the same on node-1 and node-2: registry/1" in found(record, histories, topics=differing)
    assert "lost topics whose creation" in found(record, histories, topics={node: {} for node in NODES})
    record.topics.append({"what": "destroy-topic", "topic": "registry/1", "outcome": "ok"})
    assert "has topics whose destruction" in found(record, histories, topics=topics)


def test_the_checker_finds_a_cursor_that_skips_or_repeats_messages(honest):
    _, histories = honest
    history, cursor = histories["node-1"]["chaos/1"], {"AAAAAAAAAAAAAAAAAAAAAA.1": 2}
    events = [each[:3] for each in history[2:]]
    assert not list(checker.check_cursor("node-1", "chaos/1", cursor, history, history[2:], events, []))
    assert list(checker.check_cursor("node-1", "chaos/1", cursor, history, history[3:], events, []))
    assert list(checker.check_cursor("node-1", "chaos/1", cursor, history, history[2:], events[1:], []))
    assert list(checker.check_cursor("node-1", "chaos/1", cursor, history, history[2:], [*events, events[0]], []))
    duplicate = [("BBBBBBBBBBBBBBBBBBBBBB.1", 1, events[0][2]), *events[1:]]
    assert not list(checker.check_cursor("node-1", "chaos/1", cursor, history, history[2:], duplicate, []))
    seen = {("chaos/1", events[0][2]): {("BBBBBBBBBBBBBBBBBBBBBB.1", 1)}}
    cursor["BBBBBBBBBBBBBBBBBBBBBB.1"] = 1
    assert not list(checker.check_cursor("node-1", "chaos/1", cursor, history, history[2:], events[1:], [], seen))
    seen["chaos/1", events[0][2]] = {("BBBBBBBBBBBBBBBBBBBBBB.1", 2)}
    assert list(checker.check_cursor("node-1", "chaos/1", cursor, history, history[2:], events[1:], [], seen))
    told = [(events[0][0], events[0][1], events[0][1])]
    assert not list(checker.check_cursor("node-1", "chaos/1", cursor, history, history[2:], events[1:], told))


def test_percentiles_are_values_that_were_measured():
    assert figures.percentile([1.0, 2.0, 3.0], 99) == 3.0
    assert figures.percentile(list(range(1, 201)), 99) == 198
    assert figures.percentile([4.0], 50) == 4.0


# MARK: the features


def timeline(fault, nodes, began, ended):
    return Timeline([(Step(began, fault, nodes, ended - began), began, ended)])


def broken(feature, record, output=None, faults=Timeline()):
    return " | ".join(feature.check(record, output or {}, faults))


@pytest.fixture
def followed():
    """The record of a table with two rows, one of them deleted: the writer's writes, what a follower saw, and the rows
    on every node."""
    place = {"partition": "P", "offset": 2}
    writes = [{"what": "write", "key": "a", "value": "new", "ack": "stored", "outcome": "ok", **place}]
    told = [
        {"what": "row", "key": "a", "revision": 2, "value": "new", **place},
        {"what": "view", "rows": {"a": "new"}, "is_level": True},
    ]
    record = Record([], {}, others={"table-writer-0": writes, "table-follower-0": told})
    return record, {node: {"a": [2, "new"], "b": [3, None]} for node in NODES}


def test_the_check_of_tables_finds_different_rows_wrong_views_and_lost_versions(followed):
    record, rows = followed
    assert broken(Tables(), record, rows) == ""
    stale = deepcopy(rows)
    stale["node-3"]["a"] = [1, "old"]
    output = broken(Tables(), record, stale)
    assert "not the same on node-1 and node-3: a " in output and "node-3 lost acknowledged versions" in output
    view = record.others["table-follower-0"][-1]
    view["rows"]["a"] = "old"
    assert "table-follower-0 sees 1 rows of tables/rows otherwise" in broken(Tables(), record, rows)
    view["rows"] = {"a": "new", "b": "risen"}
    assert "b (None and risen)" in broken(Tables(), record, rows)
    view.update(rows={"a": "new"}, is_level=False)
    assert "never told of the last changes" in broken(Tables(), record, rows)


def test_the_check_of_tables_accepts_a_view_with_a_version_that_a_crash_has_lost(followed):
    record, rows = followed
    lines = record.others["table-follower-0"]
    lines.insert(-1, {"what": "row", "key": "a", "revision": 3, "value": "lost", "partition": "other", "offset": 1})
    lines[-1]["rows"]["a"] = "lost"
    assert broken(Tables(), record, rows) == ""
    for versions in rows.values():
        versions["a"] = [3, "written after the crash"]
    assert "table-follower-0 sees 1 rows" in broken(Tables(), record, rows)


@pytest.fixture
def worked():
    """A job that was delivered once and acknowledged."""
    lines = [{"what": what, "job": "publisher-1-1", "at": at} for what, at in (("given", 100.0), ("done", 100.1))]
    return Record([attempt(1, topic="chaos/jobs")], {}, others={"worker-0": lines})


def test_the_check_of_jobs_finds_unfinished_jobs_and_dead_letters(worked):
    nobody = {node: [] for node in NODES}
    assert broken(Jobs(), worked, nobody) == ""
    letter = {"reason": "not acknowledged in time", "data": {"by": "publisher-1", "n": 1}}
    assert "node-2 has 1 dead letters" in broken(Jobs(), worked, {**nobody, "node-2": [letter]})
    worked.others["worker-0"][1]["what"] = "unanswered"
    assert broken(Jobs(), worked, nobody) == "", "the node may have received the ack"
    worked.others["worker-0"][1]["what"] = "late"
    assert "1 jobs were never done: publisher-1-1" in broken(Jobs(), worked, nobody)


def test_a_member_records_an_ack_whose_response_it_does_not_wait_for():
    worker = Worker(Mock(), 1, published=set(), done=set())
    leaving = Mock(over=asyncio.Event(), ask=AsyncMock(side_effect=asyncio.CancelledError))
    with pytest.raises(asyncio.CancelledError):
        worker._acknowledge(leaving, "job", "1").send(None)
    assert worker.done == {"job"} and worker.record.write.call_args.args[0]["what"] == "unanswered"


def test_the_check_of_jobs_finds_a_job_that_is_redelivered_although_no_fault_explains_it(worked):
    worked.others["worker-1"] = [{"what": "given", "job": "publisher-1-1", "at": 120.0}]
    assert "1 jobs came again" in broken(Jobs(), worked, faults=timeline("kill", ("node-1",), 110, 115))
    assert not broken(Jobs(), worked, faults=timeline("kill", ("node-1",), 100.5, 115)), "the ack was lost"
    assert not broken(Jobs(), worked, faults=timeline("isolate", ("node-1",), 90, 115)), "both sides deliver jobs"
    assert "given out again 1 times, 1 of them after they were done" in " ".join(Jobs().figures(worked))


@pytest.fixture
def asked():
    """A request at node-1 that timed out, although a responder was connected to node-3 all the time."""
    request = {"request": "r", "node": "node-1", "sent": 50.0, "at": 60.0, "outcome": "REQUEST_TIMEOUT"}
    there = [{"what": "serving", "node": "node-3", "at": 10.0}, {"what": "left", "node": "node-3", "at": 90.0}]
    return Record([], {}, others={"requester-0": [request], "responder-0": there, "responder-1": []})


def test_the_check_of_requests_finds_requests_that_never_end_or_time_out_beside_a_responder(asked):
    request, (serving, _) = asked.others["requester-0"][0], asked.others["responder-0"]
    assert "1 requests waited for their timeout beside a responder: r (node-1, node-3 " in broken(Requests(), asked)
    cut = timeline("pair", ("node-1", "node-2"), 40, 70)
    assert "beside a responder" in broken(Requests(), asked, faults=cut)
    # A responder received the request, but the partition blocks its reply. The request is not sent to a second
    # responder.
    asked.others["responder-1"].append({"what": "shown", "request": "r", "node": "node-2", "at": 50.0})
    assert not broken(Requests(), asked, faults=cut)
    assert not broken(Requests(), asked, faults=timeline("pair", ("node-1", "node-3"), 40, 70))
    serving["at"] = 55.0
    assert not broken(Requests(), asked)
    request["outcome"] = "endless"
    assert "1 requests never ended: r" in broken(Requests(), asked)


@pytest.fixture
def fired():
    """A schedule that was due every second from time 1,000 to time 1,019, and the executions that every node
    reports."""
    schedules = Schedules()
    schedules.first_due, schedules.removed = 1_000.0, 1_020.0
    dues = [float(due) for due in range(1_000, 1_020)]
    output = {"published": [(due, due + 0.2) for due in dues], "told": [(due, due + 0.3, True) for due in dues]}
    return schedules, {node: deepcopy(output) for node in NODES}


def test_the_check_of_schedules_finds_missing_and_repeated_firings(fired):
    schedules, output = fired
    assert broken(schedules, None, output) == ""
    output["node-2"]["published"].append((1_003.0, 1_009.0))
    assert "node-2 holds firings of a schedule more than once: 1003.000" in broken(schedules, None, output)
    for each in output.values():
        each["published"] = [pair for pair in each["published"] if pair[0] != 1_005]
        each["told"] = [told for told in each["told"] if told[0] != 1_005]
    assert "node-1 lacks 1 firings of a schedule: 1005.000" in broken(schedules, None, output)
    output["node-2"]["told"].append((1_005.0, 1_005.5, False))
    assert "node-2 lacks" not in broken(schedules, None, output), "the node reported the failure"


def test_the_check_of_presence_finds_members_that_left_and_members_that_are_missing():
    there = {"rooms/1": ["one", "two"], "rooms/2": []}
    listed = {node: deepcopy(there) for node in NODES}
    record = Record([], {}, others={"census-0": [{"what": "census", "there": there, "listed": listed}]})
    assert broken(Presence(), record) == ""
    listed["node-1"]["rooms/2"].append("ghost")
    listed["node-2"]["rooms/1"].remove("two")
    listed["node-3"] = {}
    output = broken(Presence(), record)
    assert "node-1 lists members of rooms/2 that are gone: ghost" in output
    assert "node-2 does not list members of rooms/1: two" in output
    assert "node-3 did not say who is in rooms/1" in output

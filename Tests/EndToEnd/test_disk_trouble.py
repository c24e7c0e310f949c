"""Tests a disk that is full, read-only, slow or failing. The node refuses new records and says why, still serves reads,
loses no acknowledged message, and recovers when the cause is gone."""

import os
import shutil
import subprocess
import time
from contextlib import contextmanager
from pathlib import Path

import pytest

from bystanders import MEBIBYTE, memory
from cluster import Cluster, alive, eventually
from live import Gone, Refused, live
from test_abandoned_claims import opens
from test_cluster import subscribe_when_known
from test_costly_requests import made_up_cursor
from test_sql import ask

SOURCE = Path(__file__).resolve().parent / "faults/disk.c"

pytestmark = pytest.mark.skipif(not shutil.which("cc"), reason="simulating disk faults needs a C compiler (cc)")


@pytest.fixture(scope="module")
def library(tmp_path_factory):
    built = tmp_path_factory.mktemp("faults") / "disk.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-o", built, SOURCE, "-ldl"], check=True)
    return built


class Disk:
    """Injects faults into the disk of one node."""

    def __init__(self, node, folder, library):
        self.control = Path(folder) / f"{node.name}.disk"
        node.environment = {
            "LD_PRELOAD": str(library), "FAULTY_FOLDER": str(node.data), "FAULTY_CONTROL": str(self.control),
        }  # fmt: skip
        self.set_fault("ok")

    def set_fault(self, word):
        draft = self.control.with_suffix(".new")
        draft.write_text(word)
        draft.rename(self.control)


@pytest.fixture
def troubled(library):
    """Three nodes. The disk of the first one can be made to fail."""
    cluster = Cluster(3)
    disk = Disk(cluster[0], cluster.folder, library)
    with cluster:
        yield cluster, disk


class Writer:
    """Publishes numbers at one node. Records which were acknowledged, and for which the outcome is unknown."""

    def __init__(self, node, topic, ack="stored", first=0):
        self.node, self.topic, self.ack = node, topic, ack
        self.number, self.acked, self.unsure = first, [], []

    def publish(self, again=False):
        """Publishes the next number, or retries the last one. Returns None, or the error message if the node refuses
        it."""
        self.number += not again
        answer = self.node.call(
            "POST", f"/api/v1/topics/{self.topic}/messages",
            {"message": self.number, "ack": self.ack, "messageId": f"m{self.number}"},
        )  # fmt: skip
        if answer[0] == 201:
            self.acked.append(self.number)
            return None
        error = answer[1]["error"]
        assert error["code"] in ("INTERNAL_ERROR", "NOT_REPLICATED"), answer
        if answer[0] != 503:
            self.unsure.append(self.number)
        return error["message"]

    def publish_many(self, count):
        for _ in range(count):
            refusal = self.publish()
            if refusal and "a retry with the same messageId is safe" in refusal:  # happens on a busy machine
                eventually("a majority has the message", lambda: self.publish(again=True) is None)
            else:
                assert refusal is None


def check_reads(node, topic, acked):
    """Checks that the history, a query and a new subscription contain all acknowledged messages."""
    assert set(acked) <= {number for (number,) in ask(node, f'SELECT _value FROM "{topic}"')[1]}
    with live(node) as client:
        assert set(acked) <= {each["data"] for each in client.history(topic)}
        subscribe_when_known(client, topic, since="beginning")
        missing = set(acked)
        while missing:
            missing.discard(client.event()["data"])


@pytest.mark.parametrize(
    ("fault", "words"), [("full", "full"), ("read-only", "read-only"), ("slow 600000", "slow: a sync has taken more than")]
)
def test_a_node_recovers_from_a_temporary_disk_fault(troubled, topic, fault, words):
    cluster, disk = troubled
    a, b, c = cluster
    with live(a) as client:
        client.create(topic)
    here = Writer(a, topic)
    here.publish_many(20)
    cluster.await_equal_vectors()
    disk.set_fault(fault)
    eventually("publishes are refused with this reason", lambda: words in (here.publish() or ""))
    status, sentence = a.call("GET", "/readyz")
    assert status == 503 and words in sentence
    assert a.metric("roost_accepting") == 0
    code, answer = a.call("POST", "/api/v1/topics", {"name": f"{topic}/other"})
    assert code == 503 and words in answer["error"]["message"], "new topics are refused too"
    check_reads(a, topic, here.acked)
    # The other two nodes are a majority and continue. They still consider the first node alive.
    there = Writer(b, topic, ack="replicated")
    there.number = 10_000
    there.publish_many(50)
    eventually("all are alive", lambda: len(alive(b)) == 3)
    assert a.call("GET", "/readyz")[0] == 503
    disk.set_fault("ok")
    begun = time.monotonic()
    eventually("the node accepts messages again", lambda: here.publish() is None)
    print(f"{fault}: recovered in {time.monotonic() - begun:.1f} s")
    eventually("the node is ready", lambda: a.call("GET", "/readyz")[0] == 200)
    here.publish_many(20)
    cluster.await_equal_vectors()
    for node in cluster:
        with live(node) as client:
            stored = [each["data"] for each in client.history(topic)]
            assert len(stored) == len(set(stored)), node.name
            assert set(here.acked) | set(there.acked) <= set(stored), node.name
            assert set(stored) <= set(here.acked) | set(there.acked) | set(here.unsure), node.name
    a.kill()
    a.start()
    check_reads(a, topic, here.acked + there.acked)


def test_a_node_refuses_messages_after_a_failed_sync_until_it_restarts(troubled, topic):
    cluster, disk = troubled
    a, b, c = cluster
    with live(a) as client:
        client.create(topic)
    here = Writer(a, topic)
    here.publish_many(20)
    cluster.await_equal_vectors()
    disk.set_fault("sync-error")
    eventually("publishes are refused", lambda: "failed to sync" in (here.publish() or ""))
    disk.set_fault("ok")
    # After a failed sync, nobody knows which data the kernel has kept. So the node must keep refusing messages even
    # when the disk works again.
    for _ in range(3):
        assert "failed to sync" in here.publish()
    status, sentence = a.call("GET", "/readyz")
    assert status == 503 and "failed to sync" in sentence and "restarted" in sentence
    check_reads(a, topic, here.acked)
    there = Writer(b, topic, ack="replicated")
    there.number = 10_000
    there.publish_many(50)
    eventually("all are alive", lambda: len(alive(b)) == 3)
    assert a.stop() == 0
    a.start()
    here.publish_many(5)
    cluster.await_equal_vectors()
    for node in cluster:
        check_reads(node, topic, here.acked + there.acked)


def test_a_node_with_a_full_disk_does_not_acknowledge_replicated_messages(troubled, topic):
    """Both other nodes may have synced the message. The node still must not acknowledge it, because its own copy is
    only in memory."""
    cluster, disk = troubled
    a = cluster[0]
    with live(a) as client:
        client.create(topic)
        client.replicate(topic, "before")
        disk.set_fault("full")
        with pytest.raises((Refused, Gone)) as refused:
            client.publish(topic, "into a full disk", ack="replicated")
        assert refused.value.code in ("NOT_REPLICATED", "INTERNAL_ERROR")
        disk.set_fault("ok")
        eventually("the node is ready", lambda: a.call("GET", "/readyz")[0] == 200)
        client.replicate(topic, "after")


@contextmanager
def small_data_directory(node, mebibytes=8):
    """Gives a node a data directory that holds only this much and survives restarts. Yields a command prefix with which
    other commands can access the directory."""
    if os.geteuid() != 0:
        pytest.skip("mounting a file system needs root")
    mount = f'mkdir -p "{node.data}" && mount -t tmpfs -o size={mebibytes}m tmpfs "{node.data}"'
    mount += " && echo mounted && exec sleep infinity"
    keeper = subprocess.Popen(["unshare", "--mount", "sh", "-c", mount], stdout=subprocess.PIPE, text=True)
    inside = ["nsenter", "--mount", "--target", str(keeper.pid)]
    plain = node.command
    node.command = lambda: [*inside, *plain()]
    try:
        if keeper.stdout.readline() != "mounted\n":
            pytest.skip("this machine allows no mount namespaces")
        yield inside
    finally:
        keeper.kill()
        keeper.wait()


@pytest.fixture
def small_disk():
    """A running node with a `small_data_directory`, and the command prefix for that directory."""
    cluster = Cluster(1)
    with small_data_directory(cluster[0]) as inside, cluster:
        yield cluster[0], inside


def fill(node, topic):
    """Publishes large messages until the disk is full."""
    body = {"message": "x" * 60_000, "ack": "stored"}
    for _ in range(1_000):
        status, answer = node.call("POST", f"/api/v1/topics/{topic}/messages", body)
        if status != 201:
            eventually("the node reports the full disk", lambda: "the disk is full" in node.call("GET", "/readyz")[1])
            return
    raise AssertionError("the disk did not fill up")


def test_a_node_recovers_from_a_full_file_system(topic, small_disk):
    node, inside = small_disk
    with live(node) as client:
        client.create(topic)
    writer = Writer(node, topic)
    writer.publish_many(20)
    filler = f"{node.data}/filler"
    subprocess.run([*inside, "sh", "-c", f'cat /dev/zero >"{filler}" 2>/dev/null'])
    eventually("publishes are refused", lambda: "the disk is full" in (writer.publish() or ""))
    assert node.call("GET", "/readyz")[0] == 503
    check_reads(node, topic, writer.acked)
    subprocess.run([*inside, "rm", filler], check=True)
    eventually("the node accepts messages again", lambda: writer.publish() is None)
    eventually("the node is ready", lambda: node.call("GET", "/readyz")[0] == 200)
    writer.publish_many(20)
    check_reads(node, topic, writer.acked)


def test_expired_messages_free_space_on_a_full_disk(topic, small_disk):
    node, _ = small_disk
    status, _ = node.call("POST", "/api/v1/topics", {"name": topic, "retention": {"seconds": 15}})
    assert status == 201
    fill(node, topic)
    filled = time.monotonic()
    writer = Writer(node, topic)
    eventually("the node accepts messages again", lambda: writer.publish() is None)
    print(f"recovered {time.monotonic() - filled:.1f} s after the last message, which lived for 15 s")
    eventually("the node is ready", lambda: node.call("GET", "/readyz")[0] == 200)
    # The rest of the test takes longer than 15 s on a busy machine.
    assert node.call("PUT", f"/api/v1/topics/{topic}", {"retention": {"seconds": 3_600}})[0] == 200
    writer = Writer(node, topic, first=writer.number)
    writer.publish_many(20)
    assert node.stop() == 0
    node.start()
    check_reads(node, topic, writer.acked)


def test_a_topic_can_be_deleted_on_a_full_disk_even_after_a_restart(topic, small_disk):
    node, _ = small_disk
    lasting = f"{topic}/lasting"
    for name in (topic, lasting):
        assert node.call("POST", "/api/v1/topics", {"name": name})[0] == 201
    writer = Writer(node, lasting)
    writer.publish_many(20)
    fill(node, topic)
    for _ in range(3):
        node.kill()
        node.start()
        # A restart frees a little space, so the disk is filled again.
        fill(node, topic)
        check_reads(node, lasting, writer.acked)
    assert str(node.data) in node.tail(), "the log names the directory"
    status, answer = node.call("DELETE", f"/api/v1/topics/{topic}")
    assert status == 200, answer
    eventually("the node accepts messages again", lambda: writer.publish() is None)
    writer.publish_many(20)
    check_reads(node, lasting, writer.acked)


@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restarted"])
def test_a_deletion_on_another_node_frees_a_full_disk(topic, restarts):
    cluster = Cluster(2)
    healthy, full = cluster
    lasting = f"{topic}/lasting"
    with small_data_directory(full), cluster:
        for name in (topic, lasting):
            assert healthy.call("POST", "/api/v1/topics", {"name": name})[0] == 201
        cluster.await_equal_vectors()
        fill(full, topic)
        writer = Writer(healthy, lasting)
        writer.publish_many(20)
        if restarts:
            full.kill()
        assert healthy.call("DELETE", f"/api/v1/topics/{topic}")[0] == 200
        if restarts:
            full.start()
        eventually("the full node recovers", lambda: full.call("GET", "/readyz")[0] == 200)
        cluster.await_equal_vectors()
        check_reads(full, lasting, writer.acked)


def test_reads_that_wait_for_a_full_disk_end_with_their_connections(topic, library):
    cluster = Cluster(1)
    node = cluster[0]
    disk = Disk(node, cluster.folder, library)
    with cluster, live(node) as patient:
        patient.create(topic)
        patient.publish(topic, "written", ack="stored")
        disk.set_fault("full")
        patient.publish(topic, "unwritten", ack="accepted")
        eventually("the node reports the full disk", lambda: node.call("GET", "/readyz")[0] == 503)
        patient.subscribe(topic, since="beginning")
        assert patient.event()["data"] == "written"
        before, cursor = memory(node), made_up_cursor(9_000)
        for _ in range(100):
            cursor.popitem()  # equal reads would share their memory
            with live(node) as client:
                client.subscribe(topic, since=cursor)
                assert client.event()["data"] == "written"
        eventually("the reads are freed", lambda: memory(node) - before < 32 * MEBIBYTE)
        disk.set_fault("ok")
        assert patient.event()["data"] == "unwritten"


def test_a_full_node_keeps_its_reserve_when_a_peer_deletes_a_tiny_topic(topic):
    cluster = Cluster(2)
    healthy, full = cluster
    tiny = f"{topic}-tiny"
    with small_data_directory(full) as inside, cluster:
        for name in (topic, tiny):
            assert healthy.call("POST", "/api/v1/topics", {"name": name})[0] == 201
        Writer(healthy, tiny).publish_many(1)
        cluster.await_equal_vectors()
        fill(full, topic)

        def reserve_size():
            return int(subprocess.check_output([*inside, "stat", "-c%s", f"{full.data}/reserve.roost"]))

        before = reserve_size()
        assert healthy.call("DELETE", f"/api/v1/topics/{tiny}")[0] == 200
        eventually("the deletion arrives", lambda: full.call("GET", f"/api/v1/topics/{tiny}")[0] == 404)
        # The log tries to write all waiting records before it reports the size of a topic.
        assert full.call("GET", f"/api/v1/topics/{topic}")[0] == 200
        assert reserve_size() == before > 0
        assert healthy.call("DELETE", f"/api/v1/topics/{topic}")[0] == 200
        eventually("the full node recovers", lambda: full.call("GET", "/readyz")[0] == 200)
        cluster.await_equal_vectors()


def test_a_starting_node_answers_probes_and_can_be_stopped(library):
    cluster = Cluster(1)
    disk = Disk(cluster[0], cluster.folder, library)
    with cluster:
        node = cluster[0]
        assert node.stop() == 0
        disk.set_fault("slow 600000")
        node.launch()
        eventually("the node answers", lambda: asked(node, "/healthz") == (200, "ok\n"))
        status, sentence = node.call("GET", "/readyz")
        assert status == 503 and "starting" in sentence
        assert node.stop() == 0
        disk.set_fault("ok")
        node.start()
        assert node.call("GET", "/readyz")[0] == 200


def asked(node, path):
    """The response of a node, or None if it does not listen yet."""
    try:
        return node.call("GET", path)
    except OSError:
        return None


@pytest.mark.parametrize("fault", ["full", "slow 600000"])
def test_a_node_that_cannot_write_hands_over_a_consumer_without_its_withdrawn_will(troubled, topic, fault):
    cluster, disk = troubled
    a, b, _ = cluster
    with live(a) as old, live(b) as new:
        old.create(topic)
        eventually("the consumer opens", lambda: opens(old, "till", will={"topicName": topic, "message": "will"}))
        cluster.await_equal_vectors()
        disk.set_fault(fault)
        writer = Writer(a, topic)
        eventually("the node cannot write", lambda: writer.publish() and a.metric("roost_accepting") == 0)
        old.ask("close-consumer")
        assert eventually("the consumer moves", lambda: opens(new, "till"))["resumed"]
        disk.set_fault("ok")
        eventually("the node accepts messages again", lambda: writer.publish() is None)
        cluster.await_equal_vectors()
        assert "will" not in [message["data"] for message in new.history(topic)]

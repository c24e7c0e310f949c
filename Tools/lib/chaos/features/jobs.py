"""Tests queue groups with acks. The members are connected to all nodes."""

import asyncio
import math
from collections import defaultdict

from chaos.checker import Violation, acknowledged, some
from chaos.features.feature import Feature
from chaos.publisher import Publisher
from chaos.reader import Reader
from chaos.roaming import RoamingClient

TOPIC, GROUP = "chaos/jobs", "workers"
LETTERS = f"$dead/{TOPIC}"
RATE = 15
WORKERS = 4
# The ack timeout of the members. After five timeouts, a job becomes a dead letter. The value must be high enough that a
# long network partition does not cause five timeouts.
ACK_SECONDS = 5
# The first member leaves one job unacknowledged for `HOLD_SECONDS` while it processes others. This member therefore has
# a longer ack timeout.
HOLD_SECONDS, HOLDER_ACK_SECONDS = 60, 600
# An acknowledged job may be delivered again only if a fault was active around the time of the ack: from `WELL_AFTER`
# seconds before the ack to `WELL_BEFORE` seconds after it. For example, a node that dies may lose the acks of its last
# second.
WELL_BEFORE, WELL_AFTER = 2, 3


class Jobs(Feature):
    """Every job is completed, no job becomes a dead letter while members work, and no job is repeated without a
    fault."""

    topics = {TOPIC: {}}
    streams = (TOPIC,)

    def prepare(self, nodes):
        """Creates the group. From then on it receives every job, even without members."""
        reader = Reader(nodes[0].front)
        reader.ask("subscribe", topicName=TOPIC, group=GROUP, ack=True)
        reader.close()

    def clients(self, world):
        settings = {
            "name": "publisher-jobs", "topics": [TOPIC], "ack": "replicated", "retries": True, "roams": True,
            "rate": RATE, "window": 32, "first": 1, "seed": world.seed,
        }  # fmt: skip
        publisher = Publisher(settings, world.nodes, world.recorder(settings["name"]), world.stop)
        done = set()
        return [publisher], [Worker(world, number, publisher.acked, done) for number in range(WORKERS)]

    def read(self, reader):
        """The dead letters."""
        return [each["data"] for each in reader.system_messages(LETTERS)]

    def check(self, record, said, timeline):
        # If the response to an ack was lost, the ack may still have counted.
        done = {*_times(record, "done"), *_times(record, "unanswered")}
        undone = [
            ident for ident, each in acknowledged(record).items() if each["topic"] == TOPIC and ident not in done
        ]  # fmt: skip
        if undone:
            yield Violation(f"{len(undone)} jobs were never done: {some(undone)}")
        for node, letters in said.items():
            if letters:
                named = [f"{each['data']['by']}-{each['data']['n']} ({each['reason']})" for each in letters]
                yield Violation(f"{node} has {len(letters)} dead letters, though members worked: {some(named)}")
        again = [
            f"{job} (done at {done_at:.1f}, given again at {at:.1f})"
            for job, done_at, at in repeats(record) if timeline.is_calm(done_at - WELL_AFTER, done_at + WELL_BEFORE)
        ]  # fmt: skip
        if again:
            yield Violation(f"{len(again)} jobs came again that were acknowledged well before a fault: {some(again)}")

    def figures(self, record):
        given = _times(record, "given")
        extra = sum(len(times) - 1 for times in given.values())
        after = len(repeats(record))
        yield f"{len(given):,} jobs; given out again {extra:,} times, {after:,} of them after they were done"


class Worker(RoamingClient):
    """A member of the group that acknowledges jobs immediately. As an exception, the first member holds one job for a
    long time."""

    is_done = False

    def __init__(self, world, number, published, done):
        super().__init__(world, "worker", number)
        self.holds = number == 0
        self.published, self.done = published, done

    async def visit(self, opened, node):
        seconds = ACK_SECONDS
        if self.holds:
            self.leaves_at, seconds = math.inf, HOLDER_ACK_SECONDS
        if not await self.subscribe(
            opened, node, topicName=TOPIC, group=GROUP, ack=True, ackTimeout=seconds * 1_000
        ):
            return
        held = None
        while frame := await self.told(opened):
            if frame["type"] != "event":
                continue
            job = f"{frame['data']['by']}-{frame['data']['n']}"
            self.write("given", job=job, node=node, attempt=frame["attempt"])
            if self.holds and (held is None or held.done()):
                held = opened.run_in_background(self._hold(opened, job, frame["ackId"]))
            else:
                opened.run_in_background(self._acknowledge(opened, job, frame["ackId"]))

    async def _hold(self, opened, job, ident):
        self.write("held", job=job)
        try:
            await asyncio.wait_for(self.world.stop.wait(), HOLD_SECONDS)
        except TimeoutError:
            pass
        await self._acknowledge(opened, job, ident)

    async def _acknowledge(self, opened, job, ident):
        if opened.over.is_set():
            return
        # The node may have processed an ack even if no response arrives. This also happens when this task is cancelled
        # because the member moves to another node.
        outcome = "unanswered"
        try:
            answer = await opened.ask("ack", ackId=ident)
            outcome = "done" if answer["ok"] else "late"
        finally:
            if outcome != "late":
                self.done.add(job)
            self.write(outcome, job=job)

    async def finish(self):
        while not self.published <= self.done:
            await asyncio.sleep(0.1)


def _times(record, what):
    """The times at which each job was delivered, acknowledged, and so on: {job: [time]}, in order."""
    times = defaultdict(list)
    for lines in record.of("worker").values():
        for each in lines:
            if each["what"] == what:
                times[each["job"]].append(each["at"])
    return {job: sorted(found) for job, found in times.items()}


def repeats(record):
    """The deliveries of jobs that were already done: [(job, time of the ack, time of the delivery)]."""
    done = _times(record, "done")
    return [
        (job, max(earlier), at)
        for job, times in _times(record, "given").items() for at in times
        if (earlier := [each for each in done.get(job, ()) if each < at])
    ]  # fmt: skip

"""Tests schedules. One schedule publishes every second, whichever nodes are alive."""

import time
from collections import defaultdict

from chaos.checker import FOLD_SECONDS, Violation, seconds_of, some
from chaos.features.feature import Feature

TOPIC, TOLD = "schedules/beat", "$schedules"
INTERVAL = 1.0
# Messages that were due in this many seconds before the schedule's removal may be missing. If a node fails, another
# node needs some time to notice and take over.
LAST = 10


class Schedules(Feature):
    """There is at most one message for each due time, and none is missing while a majority is alive."""

    topics = {TOPIC: {}}

    def prepare(self, nodes):
        publish = {"topic": TOPIC, "message": {"beat": True}}
        schedule = {"name": "Beat", "interval": int(INTERVAL * 1_000), "publish": publish}
        made = nodes[0].call("POST", "/api/v1/schedules", schedule)["data"]
        self.ident, self.first_due = made["id"], seconds_of(made["next"])

    def conclude(self, nodes):
        """Removes the schedule, so that its topic does not change during the check."""
        nodes[0].call("DELETE", f"/api/v1/schedules/{self.ident}")
        self.removed = time.time()

    def read(self, reader):
        """Returns the published messages, [(due, when)], and the reported executions, [(due, when, success)], in
        seconds."""
        published = [
            (int(each["messageId"].rpartition("@")[2]) / 1_000, seconds_of(each["timestamp"]))
            for each in reader.messages(TOPIC)
        ]  # fmt: skip
        told = [
            (seconds_of(each["data"]["due"]), seconds_of(each["timestamp"]), each["data"]["success"])
            for each in reader.system_messages(TOLD)
        ]  # fmt: skip
        return {"published": published, "told": told}

    def check(self, record, said, timeline):
        first, *others = said
        self.count = len(said[first]["published"])
        for node in others:
            differing = sorted(set(said[first]["published"]) ^ set(said[node]["published"]))
            if differing:
                yield Violation(f"{first} and {node} hold different firings of a schedule: {_times(differing)}")
        for node, each in said.items():
            fired = defaultdict(list)
            for due, published in each["published"]:
                fired[due].append(published)
            twice = [
                due for due, times in fired.items()
                if any(b - a <= FOLD_SECONDS for a, b in zip(sorted(times), sorted(times)[1:]))
            ]  # fmt: skip
            if twice:
                yield Violation(f"{node} holds firings of a schedule more than once: {_times(twice)}")
            missed = [due for due in self._expected(fired, timeline) if not _is_excused(due, each["told"])]
            if missed:
                yield Violation(f"{node} lacks {len(missed)} firings of a schedule: {_times(missed)}")

    def _expected(self, fired, timeline):
        """The due times for which no message was published. Excludes the times when all nodes were down."""
        offset = time.time() - time.monotonic()
        dark = [(began + offset, ended + offset) for began, ended in timeline.of("blackout")]
        due = self.first_due
        while due < self.removed - LAST:
            if due not in fired and not any(began <= due <= ended for began, ended in dark):
                yield due
            due = round(due + INTERVAL, 3)

    def figures(self, record):
        yield f"a schedule that is due every second published {self.count:,} times"


def _is_excused(due, told):
    """Whether this execution failed and the failure was reported."""
    return any(each == due and not succeeded for each, _, succeeded in told)


def _times(found):
    return some(f"{each[0] if isinstance(each, tuple) else each:.3f}" for each in found)

"""Tests tables. Clients write the same rows at all nodes, and other clients subscribe at changing nodes."""

import asyncio
import time
from collections import defaultdict

from chaos.checker import SURVIVING, Violation, some
from chaos.connection import GONE
from chaos.features.feature import Feature
from chaos.roaming import RoamingClient

TABLE = "tables/rows"
# The writers switch to `ROWS` new rows every `ROW_SECONDS` seconds, and never return to the old rows. So no later write
# can hide an error in a subscriber's copy.
ROWS, ROW_SECONDS = 5, 10
WRITERS, FOLLOWERS = 3, 3
PAUSE = 0.2
# The percentage of writes that delete their row.
ENDS = 15


class Tables(Feature):
    """At the end, all nodes and all subscribers have the same rows, and no acknowledged write was replaced by an older
    one."""

    topics = {TABLE: {"kind": "table"}}

    def clients(self, world):
        writers = [TableWriter(world, "table-writer", number) for number in range(WRITERS)]
        return writers, [TableFollower(world, "table-follower", number) for number in range(FOLLOWERS)]

    def read(self, reader):
        """The newest version of each row: {key: [revision, value]}. The value of a deleted row is None."""
        return {
            each["key"]: [each["revision"], None if each["event"] == "delete" else each["data"]["attributes"]]
            for each in reader.messages(TABLE)
        }  # fmt: skip

    def check(self, record, said, timeline):
        return [*_same_rows(said), *_same_views(record, said), *_newest_kept(record, said)]

    def figures(self, record):
        written = [each["key"] for lines in record.of("table-writer").values() for each in lines]
        told = sum(each["what"] == "row" for lines in record.of("table-follower").values() for each in lines)
        yield f"{len(written):,} writes to {len(set(written))} rows of a table; subscribers received {told:,} changes"


class TableWriter(RoamingClient):
    """Writes rows that all writers share, and deletes some."""

    number = 0

    async def visit(self, opened, node):
        while not (self.is_done or self.is_leaving):
            self.number += 1
            key = f"row-{time.monotonic() // ROW_SECONDS:.0f}-{self.random.randrange(ROWS)}"
            ack = self.random.choice(("accepted", *SURVIVING))
            value = None if self.random.randrange(100) < ENDS else f"{self.name} {self.number}"
            attempt = {"key": key, "value": value, "ack": ack, "node": node}
            try:
                answer = await opened.ask("publish", topicName=TABLE, key=key, message=value, ack=ack)
            except GONE:
                self.write("write", **attempt, outcome="unknown")
                raise
            place = {name: answer["data"][name] for name in ("partition", "offset")} if answer["ok"] else {}
            self.write("write", **attempt, outcome="ok" if answer["ok"] else answer["code"], **place)
            await asyncio.sleep(PAUSE)


class TableFollower(RoamingClient):
    """Keeps a copy of the table, as the documentation describes: each event contains the current row."""

    is_done = False

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.rows, self.cursor = {}, None
        self.opened, self.is_level = None, False

    async def visit(self, opened, node):
        start = {"snapshot": True} if self.cursor is None else {"since": self.cursor}
        if not (data := await self.subscribe(opened, node, topicName=TABLE, **start)):
            return
        self.write("connected", node=node, since=self.cursor, cursor=data["cursor"])
        # Replaces the old cursor instead of merging it. The new cursor omits the partitions that this node has not
        # seen, and the client must read those again.
        self.cursor = dict(data["cursor"])
        self.opened = opened
        while frame := await self.told(opened):
            self._follow(frame)

    def _follow(self, frame):
        if frame["type"] == "event":
            self.cursor[frame["partition"]] = frame["offset"]
            if frame["event"] == "delete":
                value = None
                self.rows.pop(frame["key"], None)
            else:
                value = self.rows[frame["key"]] = frame["data"]["attributes"]
            place = {name: frame[name] for name in ("key", "revision", "partition", "offset")}
            self.write("row", **place, value=value)
        elif frame["type"] == "cursor":
            self.cursor.update(frame["cursor"])
        elif frame["type"] == "gap":
            self.cursor[frame["partition"]] = frame["to"]

    async def finish(self):
        while not await self._has_all():
            await asyncio.sleep(0.2)
        self.is_level = True

    async def _has_all(self):
        try:
            answer = await self.opened.ask("get-topic", name=TABLE)
        except GONE:
            return False
        heads = answer["data"]["heads"]
        return all(self.cursor.get(partition, 0) >= offset for partition, offset in heads.items())

    def close(self):
        self.write("view", rows=self.rows, is_level=self.is_level)
        super().close()


def _same_rows(said):
    first, *others = said
    for node in others:
        differing = _differing(said[first], said[node])
        if differing:
            yield Violation(f"the rows of {TABLE} are not the same on {first} and {node}: {some(differing)}")


def _same_views(record, said):
    node, versions = next(iter(said.items()))
    rows = {key: value for key, (_, value) in versions.items() if value is not None}
    for name, lines in record.of("table-follower").items():
        view = lines[-1]
        if not view["is_level"]:
            yield Violation(f"{name} was never told of the last changes of {TABLE}")
        differing = _differing(rows | _lost_versions(lines, versions), view["rows"])
        if differing:
            yield Violation(f"{name} sees {len(differing)} rows of {TABLE} otherwise than {node}: {some(differing)}")


def _lost_versions(lines, versions):
    """The rows of which a subscriber last received a higher revision than the nodes have: {key: value}.

    A node delivers a version before it is on any disk, so a crash can lose it. The subscriber then keeps that version,
    as the page Tables says. `_newest_kept` checks that no such version was acknowledged as durable."""
    last = {each["key"]: each for each in lines if each["what"] == "row"}
    return {key: each["value"] for key, each in last.items() if each["revision"] > versions.get(key, [0])[0]}


def _differing(left, right):
    return [
        f"{key} ({left.get(key)} and {right.get(key)})"
        for key in sorted({*left, *right}) if left.get(key) != right.get(key)
    ]  # fmt: skip


def _newest_kept(record, said):
    """If a write was acknowledged as durable, the row must have its revision or a later one."""
    revisions = {
        (each["partition"], each["offset"]): each["revision"]
        for lines in record.of("table-follower").values() for each in lines if each["what"] == "row"
    }  # fmt: skip
    newest = defaultdict(int)
    for lines in record.of("table-writer").values():
        for each in lines:
            if each["outcome"] == "ok" and each["ack"] in SURVIVING:
                revision = revisions.get((each["partition"], each["offset"]), 0)
                newest[each["key"]] = max(newest[each["key"]], revision)
    for node, versions in said.items():
        lost = [
            f"{key} (revision {revision}, now {versions.get(key, ['none'])[0]})"
            for key, revision in sorted(newest.items()) if revision > versions.get(key, [0])[0]
        ]  # fmt: skip
        if lost:
            yield Violation(f"{node} lost acknowledged versions of rows of {TABLE}: {some(lost)}")

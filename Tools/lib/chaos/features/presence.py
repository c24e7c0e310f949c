"""Tests presence. Connections join and leave topics, and disappear with their nodes."""

import asyncio

from chaos.checker import Violation, some
from chaos.connection import GONE, session
from chaos.features.feature import Feature
from chaos.roaming import RoamingClient

ROOMS = ("rooms/1", "rooms/2")
MEMBERS = 6
# The time between two changes of one member, in seconds.
PAUSE = (0.5, 4)


class Presence(Feature):
    """At the end, every node must list exactly the open connections as members of each topic."""

    topics = {room: {} for room in ROOMS}

    def clients(self, world):
        there = {room: set() for room in ROOMS}
        members = [Member(world, number, there) for number in range(MEMBERS)]
        return [], [*members, Census(world, there)]

    def check(self, record, said, timeline):
        (lines,) = record.of("census").values()
        census = lines[-1]
        for node, rooms in census["listed"].items():
            for room, there in census["there"].items():
                listed = rooms.get(room)
                if listed is None:
                    yield Violation(f"{node} did not say who is in {room}")
                    continue
                ghosts, missing = sorted(set(listed) - set(there)), sorted(set(there) - set(listed))
                if ghosts:
                    yield Violation(f"{node} lists members of {room} that are gone: {some(ghosts)}")
                if missing:
                    yield Violation(f"{node} does not list members of {room}: {some(missing)}")

    def figures(self, record):
        changes = sum(len(lines) for lines in record.of("member").values())
        yield f"{changes:,} joins and leaves of {MEMBERS} members"


class Member(RoamingClient):
    """Joins and leaves topics at random. It stops when the load stops."""

    is_done = False

    def __init__(self, world, number, there):
        super().__init__(world, "member", number)
        self.there = there  # {room: the connections that are in it}

    async def visit(self, opened, node):
        try:
            await self._change(opened, node, ROOMS[0])
            while not self.is_leaving:
                pause = self.random.uniform(*PAUSE)
                try:
                    await asyncio.wait_for(opened.over.wait(), pause)
                    return
                except TimeoutError:
                    if not self.world.stop.is_set():
                        await self._change(opened, node, self.random.choice(ROOMS))
        finally:
            for each in self.there.values():
                each.discard(opened.ident)
            self.write("gone", node=node, connection=opened.ident)

    async def _change(self, opened, node, room):
        is_there = opened.ident in self.there[room]
        if is_there:
            answer = await opened.ask("unsubscribe", topicName=room)
        else:
            answer = await opened.ask("subscribe", topicName=room, presence=True)
        self.write("leave" if is_there else "join", node=node, connection=opened.ident, room=room, ok=answer["ok"])
        if answer["ok"]:
            (self.there[room].discard if is_there else self.there[room].add)(opened.ident)


class Census(RoamingClient):
    """At the end, asks every node for the members, until all lists are correct or the run ends."""

    def __init__(self, world, there):
        super().__init__(world, "census", 0)
        self.there, self.listed, self.expected = there, {}, {}

    async def run(self):
        """Does nothing before the end of the run."""

    async def finish(self):
        while True:
            self.listed = {node: await self._ask(address) for node, address in self.world.nodes}
            self.expected = {room: sorted(connections) for room, connections in self.there.items()}
            if all(rooms == self.expected for rooms in self.listed.values()):
                return
            await asyncio.sleep(0.2)

    async def _ask(self, address):
        """The members of each room that one node lists."""
        rooms = {}
        try:
            async with session(address) as opened:
                for room in ROOMS:
                    answer = await opened.ask("presence", topicName=room)
                    if answer["ok"]:
                        rooms[room] = sorted(each["connection"] for each in answer["data"]["members"])
        except GONE:
            pass
        return rooms

    def close(self):
        self.write("census", there=self.expected, listed=self.listed)
        super().close()

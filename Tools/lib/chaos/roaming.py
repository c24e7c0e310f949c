"""The base class for the clients of features. They move between nodes, at random and when a node fails."""

import asyncio
import random
import time
from collections.abc import Callable
from dataclasses import dataclass

from chaos.connection import GONE, session

MOVE_PAUSE = 0.05
# How long a client stays connected to a healthy node, in seconds.
CONNECTED_SECONDS = (10, 40)


@dataclass
class World:
    """The context that all clients of a load share."""

    nodes: list  # [(name, address)]
    seed: int
    stop: asyncio.Event  # set when the load stops
    recorder: Callable  # creates the record of a client from its name


class RoamingClient:
    """A client that opens one session after another. Subclasses implement `visit`. When `visit` returns, the client
    moves to the next node."""

    def __init__(self, world, kind, number):
        self.name = f"{kind}-{number}"
        self.world, self.turn = world, number
        self.random = random.Random(f"{world.seed} {self.name}")
        self.record = world.recorder(self.name)

    @property
    def is_done(self):
        return self.world.stop.is_set()

    async def run(self):
        """Connects to one node after another until the client is done."""
        while not self.is_done:
            node, address = self.world.nodes[self.turn % len(self.world.nodes)]
            try:
                async with session(address) as opened:
                    self.leaves_at = time.monotonic() + self.random.uniform(*CONNECTED_SECONDS)
                    await self.visit(opened, node)
            except GONE:
                pass
            self.turn += 1
            await asyncio.sleep(MOVE_PAUSE)

    async def visit(self, opened, node):
        raise NotImplementedError

    async def subscribe(self, opened, node, **attributes):
        """Subscribes and returns the data of the response. Returns None if the node refuses, and records the error."""
        answer = await opened.ask("subscribe", **attributes)
        if not answer["ok"]:
            self.write("refused", node=node, code=answer["code"], error=answer["error"])
            return None
        return answer["data"]

    async def told(self, opened):
        """Returns the next frame, or None when it is time to move to another node. After the load has stopped, the
        client stays."""
        while not self.is_leaving:
            try:
                return await asyncio.wait_for(opened.told(), 1)
            except TimeoutError:
                continue
        return None

    @property
    def is_leaving(self):
        return time.monotonic() > self.leaves_at and not self.world.stop.is_set()

    async def finish(self):
        """Waits for outstanding data after the load has stopped."""

    def close(self):
        """Closes the record."""
        self.record.close()

    def write(self, what, **more):
        """Writes a line with the kind of event and the time."""
        self.record.write({"what": what, "at": time.monotonic(), **more})

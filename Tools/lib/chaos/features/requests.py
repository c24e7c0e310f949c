"""Tests requests. Clients at all nodes send requests, and responders at some nodes answer."""

import asyncio
import time
from collections import Counter

from chaos.checker import Violation, some
from chaos.connection import GONE
from chaos.features.feature import Feature
from chaos.roaming import RoamingClient

TOPIC = "requests"
# There are fewer responders than nodes, so some requests must go to another node.
REQUESTERS, RESPONDERS = 3, 2
PAUSE = 0.3
# The timeout of a request, and the extra time to wait before the request counts as stuck. The extra time is needed
# because a node may be paused for 20 s.
TIMEOUT, GRACE = 10, 30
# A responder counts as available for a request if it has been connected and reachable for this many seconds.
SETTLED = 5


class Requests(Feature):
    """Every request ends, and no request times out while a responder is reachable."""

    topics = {TOPIC: {}}
    unaware = 0  # requests that got NO_RESPONDER although a responder was connected

    def clients(self, world):
        responders = [Responder(world, "responder", number) for number in range(RESPONDERS)]
        return [Requester(world, "requester", number) for number in range(REQUESTERS)], responders

    def check(self, record, said, timeline):
        requests = _requests(record)
        endless = [each["request"] for each in requests if each["outcome"] == "endless"]
        if endless:
            yield Violation(f"{len(endless)} requests never ended: {some(endless)}")
        services, shown = _services(record), _shown(record)
        idle, self.unaware = [], 0
        for each in requests:
            since, until = each["sent"] - SETTLED, each["at"]

            def is_joined(node):
                return timeline.were_joined(each["node"], node, since, until)

            reachable = {
                node for node, began, ended in services if began <= since and until <= ended and is_joined(node)
            }  # fmt: skip
            if each["outcome"] == "NO_RESPONDER" and reachable and each["request"] not in shown:
                self.unaware += 1
            # A request is sent to only one responder, because it may have side effects. If the reply cannot come back,
            # the request times out.
            if (
                each["outcome"] == "REQUEST_TIMEOUT" and reachable
                and all(is_joined(node) for node in shown.get(each["request"], ()))
            ):  # fmt: skip
                idle.append(f"{each['request']} ({each['node']}, {', '.join(sorted(reachable))} could answer)")
        if idle:
            yield Violation(f"{len(idle)} requests waited for their timeout beside a responder: {some(idle)}")

    def figures(self, record):
        outcomes = Counter(each["outcome"] for each in _requests(record))
        said = ", ".join(f"{count:,} {outcome}" for outcome, count in outcomes.most_common())
        yield f"requests: {said}; {self.unaware:,} found no responder, although one had been reachable for {SETTLED} s"


class Requester(RoamingClient):
    """Sends requests at a constant rate, without waiting for replies."""

    number = 0

    async def visit(self, opened, node):
        while not (self.is_done or self.is_leaving or opened.over.is_set()):
            self.number += 1
            opened.run_in_background(self._request(opened, node, f"{self.name}-{self.number}"))
            await asyncio.sleep(PAUSE)
        await asyncio.gather(*opened.tasks)

    async def _request(self, opened, node, ident):
        sent = time.monotonic()
        try:
            answer = await opened.ask(
                "request", within=TIMEOUT + GRACE, topicName=TOPIC, message=ident, timeout=TIMEOUT * 1_000
            )
            outcome = "ok" if answer["ok"] else answer["code"]
        except TimeoutError:
            outcome = "endless"
        except GONE:
            outcome = "gone"  # requests end with their connection
        self.write("request", request=ident, node=node, sent=sent, outcome=outcome)


class Responder(RoamingClient):
    """Answers every request immediately."""

    is_done = False

    async def visit(self, opened, node):
        if not await self.subscribe(opened, node, topicName=TOPIC, respond=True):
            return
        self.write("serving", node=node)
        try:
            while frame := await self.told(opened):
                if frame["type"] == "request":
                    self.write("shown", request=frame["data"], node=node)
                    opened.run_in_background(opened.ask("reply", replyTo=frame["replyTo"], message=frame["data"]))
        finally:
            self.write("left", node=node)


def _requests(record):
    return [each for lines in record.of("requester").values() for each in lines]


def _services(record):
    """The times when responders were connected: [(node, since, until)]."""
    found = []
    for lines in record.of("responder").values():
        began = None
        for each in lines:
            if each["what"] == "serving":
                began = each["at"]
            elif each["what"] == "left":
                found.append((each["node"], began, each["at"]))
    return found


def _shown(record):
    """For each request, the nodes whose responders received it."""
    found = {}
    for lines in record.of("responder").values():
        for each in lines:
            if each["what"] == "shown":
                found.setdefault(each["request"], set()).add(each["node"])
    return found

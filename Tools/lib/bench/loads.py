"""The loads of a chat service: many small rooms, publishes, new connections, and history. Each load runs on every
server in turn. Prints medians, and ratios to the send() loop in C."""

import argparse
import os
import subprocess
import time
from functools import partial
from itertools import pairwise
from operator import itemgetter

from compare import (
    add_server_options, bench, bench_interleaved, cell, measure, median, prepare_servers, show, show_load,
)  # fmt: skip
from publishers import MESSAGE, LivePublisher
from readers import Reader, reading
from servers import BINARY, ROOT, SendLoop

#: The number of requests in one write while a server is filled with messages or topics.
BATCH = 200
#: The warm-up before the measurement, as a fraction of the load's duration or of its number of messages.
WARM_UP = 0.25
#: The number of connections that are being opened at the same time.
AT_ONCE = 128
#: The kinds of readers of history, and the most bytes that each reader takes in a second.
READER_SPEEDS = {"no readers": 0, "slow readers": 1e6, "fast readers": 100e6}
#: The program that Tools/bench has compiled from storm.c.
STORM_CLIENT = os.environ.get("STORM_BINARY", ROOT / ".build/storm")


def show_figures(title, reports, ratios=(), reference=SendLoop.name):
    """Prints a table of reports that map column names to numbers. The columns in `ratios` also have their ratio."""
    columns = next((list(runs[0]) for runs in reports.values() if runs), [])
    base = {column: median(reports.get(reference), itemgetter(column)) for column in ratios}
    rows = [[title, *columns]]
    for server, runs in reports.items():
        values = {column: median(runs, itemgetter(column)) for column in columns}
        cells = [cell(value, base.get(name), 0 if isinstance(value, int) else 2) for name, value in values.items()]
        rows.append([server, *cells])
    show(rows)


class CPUTimer:
    """Measures a server's CPU time from now on."""

    def __init__(self, server):
        self._server = server
        self._total, self._user = server.cpu_seconds(), server.user_seconds()

    def per(self, count):
        return {
            "CPU µs each": (self._server.cpu_seconds() - self._total) * 1e6 / count,
            "user µs each": (self._server.user_seconds() - self._user) * 1e6 / count,
        }


def rooms(servers, options):
    seconds = options.seconds * (len(servers) if options.interleave else 1)
    # nchan and the loop in C need one publisher per room. The other servers get the same number of publishers, so that
    # all servers make equally many reads.
    arguments = [
        "rooms", "--topics", options.rooms, "--per-topic", options.members, "--publishers", options.rooms,
        "--in-flight", options.in_flight, "--seconds", seconds, "--warm-up", seconds * WARM_UP,
    ]  # fmt: skip
    title = f"{options.rooms:,} rooms of {options.members:,}, {options.in_flight:,} in flight"
    if options.interleave:
        show_rounds(title, servers, [bench_interleaved(arguments, servers) for _ in range(options.rounds)])
    else:
        show_load(title, measure(servers, partial(bench, arguments), options.rounds))


def show_rounds(title, servers, rounds):
    """Prints the CPU time in each round, with its ratio to the loop in C. A round has one report for each server."""
    names = [server.name for server in servers]
    rows = {name: [name] for name in names}
    for reports in rounds:
        costs = {name: report["server"]["cpuSecondsPerMillionDeliveries"] for name, report in zip(names, reports)}
        for name, report in zip(names, reports):
            rows[name].append(report["complaint"] or cell(costs[name], costs.get(SendLoop.name), 3))
    show([[f"{title}: CPU s per million", *(f"round {n + 1}" for n in range(len(rounds)))], *rows.values()])


def publish(servers, options):
    for in_flight in [options.in_flight] if options.in_flight else [1, 16]:
        reports = measure(servers, partial(cost_of_publish, in_flight, options.seconds), options.rounds)
        show_figures(f"no subscriber, {in_flight:,} in flight", reports, ["CPU µs each"])


def cost_of_publish(in_flight, seconds, server):
    def publish_for(duration):
        end, count = time.monotonic() + duration, 0
        while not count or time.monotonic() < end:
            publisher.publish(["room"], in_flight)
            count += in_flight
        return count

    with server.publisher(server) as publisher:
        publisher.create(["room"])
        publish_for(seconds * WARM_UP)
        timer, began = CPUTimer(server), time.monotonic()
        count = publish_for(seconds)
        return {**timer.per(count), "messages/s": round(count / (time.monotonic() - began))}


def connect(servers, options):
    reports = measure(servers, partial(cost_of_connect, options.connections), options.rounds)
    show_figures(f"{options.connections:,} clients connect and subscribe", reports, ["CPU µs each"])


def cost_of_connect(count, server):
    command = [BINARY, "bench", "idle", "--subscribers", count, "--at-once", AT_ONCE, "--seconds", 0.5]
    command = [*map(str, command), *server.bench_flags()]
    timer, resident = CPUTimer(server), server.resident_bytes()
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as client:
        # The client prints its first line when all connections are subscribed, and then waits. The measurement
        # therefore does not include closing them.
        client.stdout.readline()
        figures = {**timer.per(count), "bytes each": (server.resident_bytes() - resident) // count}
        _, errors = client.communicate()
    if client.returncode:
        raise RuntimeError(errors.strip())
    return figures


def storm(servers, options):
    reports = measure(servers, partial(time_to_reconnect, options.connections), options.rounds)
    title = f"{options.connections:,} clients reconnect"
    show_figures(title, reports, ["ms to connect", "ms to reconnect", "CPU µs each"])


def time_to_reconnect(count, server):
    def subscribe_all():
        print(file=client.stdin, flush=True)
        if not (line := client.stdout.readline()):
            raise RuntimeError(client.stderr.read().strip())
        return map(float, line.split())

    with server.publisher(server) as publisher:
        publisher.create(["room"])
        steps = [part.hex() for step in publisher.subscription_steps("room") for part in step]
    command = [*map(str, [STORM_CLIENT, server.port, count, AT_ONCE]), MESSAGE.hex(), *steps]
    pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
    with subprocess.Popen(command, **pipes, text=True, errors="replace") as client:
        first, *_ = subscribe_all()
        timer = CPUTimer(server)
        seconds, client_seconds, p50, p99 = subscribe_all()
        cpu = timer.per(count)
        # The client succeeds only if every connection receives this message.
        with server.publisher(server) as publisher:
            publisher.publish(["room"])
            _, errors = client.communicate()
    if client.returncode:
        raise RuntimeError(errors.strip())
    return {
        "ms to connect": first * 1e3,
        "ms to reconnect": seconds * 1e3,
        "p50 ms": p50 * 1e3,
        "p99 ms": p99 * 1e3,
        **cpu,
        "client, % of a core": round(client_seconds / seconds * 100),
    }


def history_memory(servers, options):
    servers = [server for server in servers if server.can_retain]
    for server in servers:
        server.retains = True
    if options.messages:
        load = partial(cost_of_messages, options.messages, options.seconds)
        reports = measure([server for server in servers if server.has_history], load, options.rounds)
        # The loop in C needs no memory for a message, so there is no ratio.
        show_figures(f"{options.messages:,} more messages in one topic", reports)
    if options.topics:
        reports = measure(servers, partial(cost_of_topics, options.topics, options.seconds), options.rounds)
        show_figures(f"{options.topics:,} topics with one message", reports, ["bytes each"])


def batches(count):
    return (range(first, min(first + BATCH, count)) for first in range(0, count, BATCH))


def growth(server, before, count):
    after = server.resident_bytes()
    return {"bytes each": (after - before) / count, "MiB before": before / 2**20, "MiB after": after / 2**20}


def cost_of_messages(count, seconds, server):
    def fill(messages):
        for batch in batches(messages):
            publisher.publish(["room"], len(batch))
        time.sleep(seconds * WARM_UP)

    with server.publisher(server) as publisher:
        publisher.create(["room"])
        # The first messages fill buffers and caches, whose size does not depend on the history.
        first = int(count * WARM_UP)
        fill(first)
        before = server.resident_bytes()
        fill(count)
        figures = growth(server, before, count)
        publisher.check_retained("room", first + count)
    return figures


def cost_of_topics(count, seconds, server):
    with server.publisher(server) as publisher:
        publisher.create(["room"])
        publisher.publish(["room"])
        before = server.resident_bytes()
        for batch in batches(count):
            topics = [f"room-{number}" for number in batch]
            publisher.create(topics)
            publisher.publish(topics)
    time.sleep(seconds * WARM_UP)
    used, began = server.cpu_seconds(), time.monotonic()
    time.sleep(seconds)
    idle = (server.cpu_seconds() - used) / (time.monotonic() - began)
    return {**growth(server, before, count), "idle, % of a core": idle * 100}


def readers(servers, options):
    servers = [server for server in servers if server.publisher is LivePublisher and server.has_history]
    for name, runs in measure(servers, partial(effect_of_readers, options), options.rounds).items():
        reports = {kind: [run[kind] for run in runs] for kind in READER_SPEEDS}
        title = f"{name}, ack {options.ack}, {options.in_flight:,} in flight"
        show_figures(title, reports, ["messages/s", "p50 ms", "p99 ms"], reference="no readers")


def effect_of_readers(options, server):
    """Fills a topic, and then publishes to it beside each kind of readers. Returns a report for each kind."""
    with LivePublisher(server) as publisher:
        publisher.create(["room"])
        for batch in batches(options.messages):
            publisher.publish(["room"], len(batch))
        publisher.check_retained("room", options.messages)
    reports = {}
    for kind, speed in READER_SPEEDS.items():
        clients = [Reader(server, "room", options.messages, speed) for _ in range(options.readers if speed else 0)]
        with reading(clients), LivePublisher(server, ack=options.ack) as publisher:
            # The warm-up is long, because a reader is slow for the node only when the socket's buffers are full.
            ack_latencies(publisher, options.in_flight, options.seconds)
            used, read = server.cpu_seconds(), sum(client.bytes_read for client in clients)
            latencies = sorted(ack_latencies(publisher, options.in_flight, options.seconds))
            seconds = sum(latencies)
            reports[kind] = {
                "messages/s": round(len(latencies) * options.in_flight / seconds),
                "p50 ms": latencies[len(latencies) // 2] * 1e3,
                "p99 ms": latencies[len(latencies) * 99 // 100] * 1e3,
                "MB/s read": (sum(client.bytes_read for client in clients) - read) / seconds / 1e6,
                "server, % of a core": round((server.cpu_seconds() - used) / seconds * 100),
            }
    return reports


def ack_latencies(publisher, in_flight, seconds):
    """Publishes one batch after another. Returns the seconds that each batch waited for its last ack."""
    times = [time.monotonic()]
    while times[-1] - times[0] <= seconds:
        publisher.publish(["room"], in_flight)
        times.append(time.monotonic())
    return [end - start for start, end in pairwise(times)]


def parse_options():
    parser = argparse.ArgumentParser(prog="Tools/bench")
    commands = parser.add_subparsers(required=True)

    def add(load):
        name = load.__name__.replace("_", "-")
        command = commands.add_parser(name, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
        command.set_defaults(load=load)
        command.add_argument("--rounds", type=int, default=3, help="measurements of each server")
        add_server_options(command)
        return command

    command = add(rooms)
    command.add_argument("--rooms", type=int, default=100, help="number of rooms, at most 1,024")
    command.add_argument("--members", type=int, default=10, help="subscribers of each room")
    command.add_argument("--in-flight", type=int, default=4, help="messages in flight in all rooms together")
    command.add_argument("--seconds", type=float, default=2, help="duration of each measurement")
    command.add_argument("--interleave", action="store_true", help="take short turns; shows only CPU, but precisely")
    command = add(publish)
    command.add_argument("--in-flight", type=int, help="messages in each write, instead of 1 and then 16")
    command.add_argument("--seconds", type=float, default=2, help="duration of each measurement")
    for load in (connect, storm):
        add(load).add_argument("--connections", type=int, default=10_000, help="number of clients")
    command = add(history_memory)
    command.add_argument("--messages", type=int, default=1_000_000, help="retained messages; 0 skips this part")
    command.add_argument("--topics", type=int, default=100_000, help="number of topics; 0 skips this part")
    # A node applies retention every 10 s, and the idle time must include this work.
    command.add_argument("--seconds", type=float, default=10, help="how long to measure the idle server")
    command = add(readers)
    command.add_argument("--readers", type=int, default=10, help="clients that read the history")
    command.add_argument("--messages", type=int, default=200_000, help="messages in the history")
    command.add_argument("--in-flight", type=int, default=64, help="messages in each write of the publisher")
    command.add_argument("--ack", choices=["accepted", "stored"], default="stored", help="the publisher's ack")
    command.add_argument("--seconds", type=float, default=2, help="duration of each measurement")
    return parser.parse_args()


def main():
    options = parse_options()
    servers = prepare_servers(
        options, has_deliveries=options.load is rooms, measures_connecting=options.load in (connect, storm)
    )
    method = "in short turns" if options.load is rooms and options.interleave else f"medians of {options.rounds}"
    reference = "no readers" if options.load is readers else "the loop in C"
    print(f"128-byte messages over WebSocket, {method}; in parentheses the ratio to {reference}.\n", flush=True)
    options.load(servers, options)


if __name__ == "__main__":
    main()

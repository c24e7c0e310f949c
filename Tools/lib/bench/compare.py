"""Compares Roost with other servers: each load runs on every server in turn, for several rounds. Prints medians, and
ratios to a send() loop in C."""

import argparse
import contextlib
import json
import os
import shutil
import signal
import statistics
import subprocess
import time
from functools import partial

from servers import BINARY, Mosquitto, Nats, Nchan, Roost, RoostMQTT, RoostURL, SendLoop, UWebSockets

#: The only load whose latencies are meaningful.
RATE = "100 subscribers, 200 messages/s"
#: Name, arguments of `roost bench`, and whether the quick run includes it.
SCENARIOS = [
    ("100 subscribers, 1 in flight", ["fan-out", "--subscribers", "100"], True),
    ("100 subscribers, 16 in flight", ["fan-out", "--subscribers", "100", "--in-flight", "16"], True),
    ("1,000 subscribers, 1 in flight", ["fan-out", "--subscribers", "1000"], False),
    ("1,000 subscribers, 16 in flight", ["fan-out", "--subscribers", "1000", "--in-flight", "16"], False),
    (RATE, ["fan-out", "--subscribers", "100", "--rate", "200"], True),
]
#: Multiplies the number of rounds for the load with a fixed rate. That load sends so few messages that a single stall
#: of the machine changes its p99.
RATE_ROUNDS = 3
#: The number of bytes that Roost adds to a message. One variant of the send() loop adds as many, so that its frames
#: have the same size as Roost's.
ENVELOPE = 228
IDLE = "10,000 idle subscribed connections"
#: How long each client runs before the next one gets its turn, in seconds. See `bench_interleaved`.
SLICE = 0.1


def cores():
    """The core for the server and the core for the client. None for both if there is only one."""
    allowed = sorted(os.sched_getaffinity(0))
    return (allowed[0], allowed[1]) if len(allowed) > 1 else (None, None)


@contextlib.contextmanager
def client_of(server, arguments):
    """Runs `roost bench` against a server during a `with` block."""
    command = [str(BINARY), "bench", *map(str, arguments), *server.bench_flags(), "--json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as client:
        try:
            yield client
        finally:
            client.kill()


def report_of(client):
    """Waits until a client ends. Returns its report."""
    output, errors = client.communicate()
    if not output.strip():
        raise RuntimeError(errors.strip())
    report = json.loads(output)
    report["complaint"] = errors.strip().removeprefix("roost: ") if client.returncode else ""
    return report


def bench(arguments, server):
    """Runs the load once. Returns its report."""
    with client_of(server, arguments) as client:
        return report_of(client)


def bench_interleaved(arguments, servers):
    """Starts all servers, and lets their clients take short turns. Returns one report for each server.

    A shared machine changes its speed from second to second. With short turns, this affects all servers alike. Only the
    CPU times in the reports are meaningful, because the clients' clocks keep running during their pauses."""
    with contextlib.ExitStack() as stack:
        for server in servers:
            stack.enter_context(server)
        clients = []
        for server in servers:
            clients.append(stack.enter_context(client_of(server, arguments)))
            clients[-1].send_signal(signal.SIGSTOP)
        while running := [client for client in clients if client.poll() is None]:
            for client in running:
                client.send_signal(signal.SIGCONT)
                time.sleep(SLICE)
                client.send_signal(signal.SIGSTOP)
        return [report_of(client) for client in clients]


def measure(servers, load, rounds):
    """Calls `load(server)` for several rounds, with all servers in turn. Returns the reports by server name."""
    reports = {server.name: [] for server in servers}
    for _ in range(rounds):
        for server in servers:
            try:
                with server:
                    reports[server.name].append(load(server))
            except (RuntimeError, OSError) as error:
                print(f"  note: {server.name}: {error}", flush=True)
    return reports


def median(reports, get):
    return statistics.median([get(report) for report in reports]) if reports else None


def cell(value, reference, unit_digits=2):
    """A value, followed by its ratio to the reference."""
    if value is None:
        return "-"
    ratio = f" ({value / reference:.2f})" if reference else ""
    return f"{value:,.{unit_digits}f}{ratio}"


def show(rows):
    widths = [max(len(row[column]) for row in rows) for column in range(len(rows[0]))]
    for row in rows:
        print("  " + "  ".join(text.ljust(width) for text, width in zip(row, widths)).rstrip())
    print(flush=True)


def show_load(title, reports):
    """Prints a table of one scenario. The values have their ratio to the loop in C."""
    figures = {
        "CPU s per million": lambda r: r["server"]["cpuSecondsPerMillionDeliveries"],
        "p50 µs": lambda r: r["latency"]["p50"],
        "p99 µs": lambda r: r["latency"]["p99"],
        "deliveries/s": lambda r: r["deliveries"] / r["seconds"],
        "bytes each": lambda r: r["bytesRead"] / r["deliveries"],
        "per read": lambda r: r["deliveries"] / r["reads"],
    }
    cpu = figures["CPU s per million"]
    if uwebsockets := median(reports.get(UWebSockets.name), cpu):
        figures["CPU ÷ uWebSockets"] = lambda r: cpu(r) / uwebsockets
    base = {name: median(reports.get(SendLoop.name), get) for name, get in figures.items()}
    rows = [[title, *figures, ""]]
    for server, runs in reports.items():
        complaints = sorted({run["complaint"] for run in runs if run["complaint"]})
        digits = {"CPU s per million": 3, "per read": 1, "CPU ÷ uWebSockets": 2}
        cells = []
        for name, get in figures.items():
            reference = base[name] if name in ("CPU s per million", "p50 µs", "p99 µs") else None
            cells.append(cell(median(runs, get), reference, digits.get(name, 0)))
        rows.append([server, *cells, "; ".join(complaints)])
    show(rows)


def show_idle(reports):
    rows = [[IDLE, "bytes each", "seconds to connect", ""]]
    for server, runs in reports.items():
        each = median(runs, lambda r: r["server"]["bytesPerSubscriber"])
        connect = median(runs, lambda r: r["openings"][-1]["seconds"])
        complaints = "; ".join(sorted({run["complaint"] for run in runs if run["complaint"]}))
        rows.append([server, cell(each, None, 0), cell(connect, None), complaints])
    show(rows)


def executable(path):
    if not shutil.which(path):
        raise argparse.ArgumentTypeError(f"{path} is not a program")
    return path


def add_selection_options(parser):
    parser.add_argument("--only", help="only servers whose names contain one of these words, separated by commas")
    parser.add_argument("--skip", help="no servers whose names contain one of these words, separated by commas")


def is_selected(server, options):
    def matches(words):
        return any(word in server.name for word in words.split(","))

    return (not options.only or matches(options.only)) and not (options.skip and matches(options.skip))


def add_server_options(parser):
    add_selection_options(parser)
    parser.add_argument("--baseline", type=executable, metavar="PATH", help="a second roost program to compare with")


def prepare_servers(options, has_deliveries=True, measures_connecting=False):
    """Returns the selected servers that can run here. Moves this process and its clients to a core of their own."""
    server_core, client_core = cores()
    if server_core is None:
        print("note: there is only one core, so the client slows down the server")
    else:
        os.sched_setaffinity(0, {client_core})
    candidates = []
    for durability in ("disk", "memory"):
        candidates.append(Roost(server_core, durability))
        if options.baseline:
            candidates.append(Roost(server_core, durability, options.baseline, "roost baseline"))
    if measures_connecting:
        candidates.append(RoostURL(server_core))
    candidates.append(SendLoop(server_core))
    if has_deliveries:
        candidates.append(SendLoop(server_core, extra=ENVELOPE))
    candidates += [kind(server_core) for kind in (RoostMQTT, UWebSockets, Mosquitto, Nchan, Nats)]
    servers = []
    for server in candidates:
        if not is_selected(server, options):
            continue
        reason = server.missing()
        if reason:
            print(f"note: {server.name} is skipped: {reason}")
            continue
        print(f"{server.name} {server.version()}".rstrip())
        servers.append(server)
    return servers


def main():
    parser = argparse.ArgumentParser(prog="Tools/bench")
    parser.add_argument("part", nargs="?", default="all", choices=["all", "quick"])
    parser.add_argument(
        "--rounds", type=int,
        help="rounds of each load (default 3, quick 2); a fixed rate runs three times as many unless quick",
    )  # fmt: skip
    parser.add_argument("--seconds", type=float, help="duration of each measurement in seconds (default 2, quick 1)")
    add_server_options(parser)
    parser.add_argument("--scenario", help="only loads whose names contain this text; `idle` for the idle connections")
    options = parser.parse_args()
    quick = options.part == "quick"
    rounds = options.rounds or (2 if quick else 3)
    seconds = options.seconds or (1 if quick else 2)
    rate_times = 1 if quick else RATE_ROUNDS
    servers = prepare_servers(options)
    print(
        f"128-byte messages over WebSocket, {rounds} rounds in turn ({rounds * rate_times} for a rate), medians; in "
        "parentheses the ratio to the loop in C.\n"
        "A message is in flight until all subscribers have it. At a fixed rate, latency counts from the due time.\n",
        flush=True,
    )
    load = ["--seconds", str(seconds), "--warm-up", "0.5"]
    for title, arguments, is_quick in SCENARIOS:
        if (options.scenario and options.scenario not in title) or (quick and not is_quick):
            continue
        times = rate_times if title == RATE else 1
        show_load(title, measure(servers, partial(bench, [*arguments, *load]), rounds * times))
    if (options.scenario or "idle") in IDLE:
        count = "2000" if quick else "10000"
        idle = ["idle", "--subscribers", count, "--seconds", "0.5", "--at-once", "128"]
        if quick:
            print("(quick: 2,000 connections)")
        show_idle(measure(servers, partial(bench, idle), 1))


if __name__ == "__main__":
    main()

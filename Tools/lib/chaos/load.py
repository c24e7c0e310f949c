"""Runs the clients in a separate process: publishers, subscribers, and the clients of the features.

Usage: python -m chaos.load CONFIGURATION. It prints `begun` when all clients run. After the input `stop`, the clients
publish nothing new and finish their open requests, then it prints `settled`. After the input `finish`, subscribers wait
for all acknowledged messages, then it prints `finished`."""

import asyncio
import json
import random
import sys
from pathlib import Path

from chaos.features import FEATURES
from chaos.publisher import Publisher
from chaos.record import Recorder
from chaos.subscriber import Subscriber
from chaos.topics import TopicClient
from chaos.roaming import World


async def run(configuration):
    """Runs the clients of a configuration until standard input contains `finish`."""
    stop, finish = asyncio.Event(), asyncio.Event()
    folder, nodes = Path(configuration["folder"]), configuration["nodes"]

    def recorder(name):
        return Recorder(folder / f"{name}.jsonl")

    published = []  # for each publisher, the ids of acknowledged messages
    writers = [Publisher(each, nodes, recorder(each["name"]), stop) for each in configuration["publishers"]]
    readers = [Subscriber(each, nodes, recorder(each["name"]), published) for each in configuration["subscribers"]]
    if configuration["changes_topics"]:
        writers.append(TopicClient(nodes, recorder("topics"), stop, random.Random(configuration["seed"])))
    world = World(nodes, configuration["seed"], stop, recorder)
    for name in configuration["features"]:
        writing, reading = FEATURES[name]().clients(world)
        writers += writing
        readers += reading
    published += [each.acked for each in writers if isinstance(each, Publisher)]
    writing = [asyncio.create_task(each.run()) for each in writers]
    reading = [asyncio.create_task(each.run()) for each in readers]
    commands = await _standard_input()
    print("begun", flush=True)

    async def obey():
        async for line in commands:
            {b"stop\n": stop, b"finish\n": finish}[line].set()
            if line == b"finish\n":
                return

    obeying = asyncio.create_task(obey())
    await asyncio.gather(*writing)
    print("settled", flush=True)
    await finish.wait()
    await obeying
    finishing = [asyncio.create_task(each.finish()) for each in readers]
    await asyncio.wait(finishing, timeout=configuration["timeout"])
    for each in (*finishing, *reading):
        each.cancel()
    outcomes = await asyncio.gather(*finishing, *reading, return_exceptions=True)
    for each in (*writers, *readers):
        each.close()
    for outcome in outcomes:
        if isinstance(outcome, Exception):
            raise outcome
    print("finished", flush=True)


async def _standard_input():
    reader = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    return reader


if __name__ == "__main__":
    asyncio.run(run(json.loads(Path(sys.argv[1]).read_text())))

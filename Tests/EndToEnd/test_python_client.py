"""Tests the Python client against real nodes, and as an installed package."""

import asyncio
import functools
import os
import subprocess
import sys
import threading

import pytest

from cluster import LIMIT, ROOT, eventually
from tokens import token

PACKAGE = ROOT / "Sources/Clients/Python"
sys.path.insert(0, str(PACKAGE))

from roost import Publisher, Roost, RoostError, inbox  # noqa: E402
from roost.addresses import member_urls  # noqa: E402


def run(main):
    """Runs a coroutine function, with a timeout."""
    return asyncio.run(asyncio.wait_for(main(), LIMIT))


async def read(subscription, count):
    """Returns the data of the next `count` messages."""
    return [(await subscription.__anext__()).data for _ in range(count)]


async def until(check):
    """Waits until a condition is true."""
    while not check():
        await asyncio.sleep(0.01)


async def publish_surely(roost, topic, message):
    """Publishes a message, and retries with the same id until it is replicated."""
    message_id = None
    while True:
        try:
            return await roost.publish(topic, message, ack="replicated", message_id=message_id)
        except RoostError as error:
            message_id = error.message_id


def followed_node(nodes):
    """The node with a subscriber."""
    return eventually(
        "a node has a subscriber", lambda: next((n for n in nodes.running() if n.metric("roost_subscriptions")), None)
    )


def code_of(error):
    return error.value.code


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    """A folder in which pip has installed the package. The build dependencies are in requirements.txt."""
    folder = tmp_path_factory.mktemp("installed")
    command = [sys.executable, "-m", "pip", "install", "--no-index", "--no-deps", "--no-build-isolation"]
    done = subprocess.run(
        [*command, "--target", str(folder), str(PACKAGE)], capture_output=True, text=True, timeout=LIMIT
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return folder


class Consumer:
    """A program that prints the messages it receives. It uses the installed package."""

    def __init__(self, folder, program, *arguments, **environment):
        self.lines = []
        self.process = subprocess.Popen(
            [sys.executable, str(program), *arguments],
            stdout=subprocess.PIPE, text=True, env={**os.environ, "PYTHONPATH": str(folder), **environment},
        )  # fmt: skip
        self._reader = threading.Thread(target=lambda: self.lines.extend(self.process.stdout), daemon=True)
        self._reader.start()

    def numbers(self):
        return [int(line) for line in self.lines]

    def end(self):
        self.process.kill()
        self.process.wait()


def test_the_package_contains_types_and_has_one_dependency(installed):
    assert (installed / "roost/py.typed").exists()
    metadata = next(installed.glob("roost_client-*.dist-info/METADATA")).read_text().split("\n\n")[0].splitlines()
    assert [line for line in metadata if line.startswith("Requires-Dist")] == ["Requires-Dist: websockets>=13.0"]


def test_a_simple_consumer_survives_the_loss_of_two_of_three_nodes(fresh_three, installed, topic):
    program = ROOT / "Tests/EndToEnd/fixtures/consumer.py"
    assert len(program.read_text().splitlines()) <= 15
    urls = [node.url for node in fresh_three]
    count = 600

    async def publish():
        async with Roost(urls) as roost:
            for number in range(count):
                if number in (200, 400):
                    await until(lambda: len(consumer.lines) > number - 50)
                    # A replicated message survives the loss of one node. Before the next loss, all remaining nodes must
                    # have it.
                    fresh_three.await_equal_vectors()
                    followed_node(fresh_three).kill()
                # A single node can store messages, but not replicate them.
                await roost.publish(topic, number, ack="replicated" if number < 400 else "stored")

    assert fresh_three[0].call("POST", "/api/v1/topics", {"name": topic})[0] == 201
    fresh_three.await_equal_vectors()
    consumer = Consumer(installed, program, topic, *urls)
    try:
        run(publish)
        eventually("every message has arrived", lambda: len(consumer.lines) >= count)
        assert sorted(consumer.numbers()) == list(range(count))
        assert len(fresh_three.running()) == 1
    finally:
        consumer.end()


def test_all_kinds_of_subscriptions_receive_everything_while_nodes_are_killed(fresh_three, topic):
    count = 600
    everything = list(range(count))
    by_name = {node.name: node for node in fresh_three}

    async def main():
        async with Roost([node.url for node in fresh_three]) as roost:
            gaps, moves = [], []
            roost.on("gap", gaps.append)
            roost.on("connected", moves.append)
            await roost.create_topic(topic)
            fresh_three.await_equal_vectors()
            named = await roost.subscribe(topic)
            wild = await roost.subscribe("test/#")
            even = await roost.subscribe(topic, filters={"even": True})

            async def publish():
                for number in everything:
                    if number % 200 == 100:
                        victim = by_name[roost.session.node]
                        victim.kill()
                    if number % 200 == 150:
                        assert roost.session.node != victim.name
                        await asyncio.to_thread(victim.start)
                        await asyncio.to_thread(fresh_three.await_members, 3)
                    await publish_surely(roost, topic, {"n": number, "even": number % 2 == 0})

            async def read_anew():
                """Subscribes repeatedly. Each subscription continues at the last cursor."""
                got, cursor = [], "beginning"
                while len(got) < count:
                    subscription = await roost.subscribe(topic, since=cursor, timeout=LIMIT)
                    got += await read(subscription, min(50, count - len(got)))
                    cursor = subscription.cursor
                    await subscription.unsubscribe()
                return got

            readers = [read(named, count), read(wild, count), read(even, count // 2), read_anew()]
            *all_of_it, half, _ = await asyncio.gather(*readers[:2], readers[3], readers[2], publish())
            for got in all_of_it:
                assert [message["n"] for message in got] == everything
            assert [message["n"] for message in half] == everything[::2]
            assert not gaps and len(moves) >= 4

    run(main)


def test_messages_are_published_received_and_read_from_history(node, topic):
    async def main():
        async with Roost(node.url) as roost:
            await roost.create_topic(topic, retention={"messages": 1_000})
            live = await roost.subscribe(topic)
            first = await roost.publish(topic, {"colour": "red"}, ack="stored", event="create", key="k")
            assert (first.offset, first.ack) == (1, "stored")
            event = await live.__anext__()
            assert (event.data, event.event, event.key, event.offset) == ({"colour": "red"}, "create", "k", 1)
            await roost.publish(topic, {"colour": "blue"}, ack="none")
            await roost.publish(topic, {"colour": "red", "n": 3})
            assert await read(live, 2) == [{"colour": "blue"}, {"colour": "red", "n": 3}]
            red = await roost.subscribe(topic, since="beginning", filters={"colour": "red"})
            assert await read(red, 2) == [{"colour": "red"}, {"colour": "red", "n": 3}]
            newest = await roost.subscribe("test/#", since={"last": 1})
            assert (await read(newest, 1))[0]["n"] == 3

            page = await roost.history(topic, since="beginning", limit=2)
            rest = await roost.history(topic, since=page.cursor)
            assert (len(page.messages), page.more, len(rest.messages), rest.more) == (2, True, 1, False)
            older = await roost.history(topic, before=rest.messages[0], limit=1)
            assert [each.data for each in older.messages] == [{"colour": "blue"}] and older.more

            listed = await roost.list_topics(filter=topic)
            assert [each["name"] for each in listed["topics"]] == [topic]
            assert (await roost.get_topic(topic))["messages"] == 3
            assert (await roost.call("cluster"))["members"][0]["name"] == node.name
            assert 0 < await roost.ping() < LIMIT
            assert roost.session.node == node.name and roost.state == "connected"

            await roost.destroy_topic(topic)
            with pytest.raises(RoostError) as error:
                await live.__anext__()
            assert code_of(error) == "TOPIC_NOT_FOUND"
        assert roost.state == "closed"

    run(main)


def test_a_cursor_includes_only_messages_that_were_read(node, topic):
    async def main():
        async with Roost(node.url) as roost:
            await roost.create_topic(topic)
            for number in range(5):
                await roost.publish(topic, number)
            subscription = await roost.subscribe(topic, since="beginning")
            assert await read(subscription, 2) == [0, 1]
            await roost.ping()  # the other messages have arrived before the response
            again = await roost.subscribe(topic, since=subscription.cursor)
            assert await read(again, 3) == [2, 3, 4]
            assert await read(subscription, 3) == [2, 3, 4]
            everywhere = await roost.subscribe("test/+", since={topic: subscription.cursor})
            await roost.publish(topic, 5)
            assert (await everywhere.__anext__()).data == 5

    run(main)


def test_a_slow_reader_gets_everything_with_a_bounded_buffer(node, topic, monkeypatch):
    monkeypatch.setattr(inbox, "MAX_MESSAGES", 1_000)
    count = 6_000

    async def main():
        async with Roost(node.url) as roost:
            await roost.create_topic(topic)
            await asyncio.gather(*(roost.publish(topic, number) for number in range(count)))
            slow = await roost.subscribe(topic, since="beginning")
            fast = await roost.subscribe(topic, since="beginning")
            waiting = paused = 0

            async def read_slowly():
                nonlocal waiting, paused
                for number in range(count):
                    if number % 100 == 0:
                        await asyncio.sleep(0.05)
                        waiting = max(waiting, len(list(slow._inbox)))
                        paused += slow._subscriber.is_paused
                    assert (await slow.__anext__()).data == number

            quickly, _ = await asyncio.gather(read(fast, count), read_slowly())
            assert quickly == list(range(count))
            assert paused and waiting <= 1_000

    run(main)


def test_event_functions_are_called_in_order_and_may_raise(node, topic):
    async def main():
        async with Roost(node.url) as roost:
            await roost.create_topic(topic)
            got, errors, ends = [], [], []

            async def on_event(event):
                await asyncio.sleep(0.01 if event.data % 2 else 0)
                got.append(event.data)
                if event.data == 1:
                    raise ValueError("once")

            roost.on("error", errors.append)
            await roost.subscribe(topic, on_event=on_event, on_end=ends.append)
            for number in range(6):
                await roost.publish(topic, number)
            await until(lambda: len(got) == 6)
            assert got == list(range(6)) and [str(each) for each in errors] == ["once"]
            await roost.destroy_topic(topic)
            await until(lambda: ends)
            assert ends[0].code == "TOPIC_NOT_FOUND"

    run(main)


def test_iteration_ends_when_the_subscription_or_the_client_is_closed(node, topic):
    async def main():
        async with Roost(node.url) as roost:
            await roost.create_topic(topic)
            await roost.publish(topic, 1)
            first, second = [await roost.subscribe(topic, since="beginning") for _ in range(2)]
            readers = [asyncio.create_task(read_all(each)) for each in (first, second)]
            await until(lambda: first.cursor and second.cursor)
            await first.unsubscribe()
            assert await readers[0] == [1]
            await roost.publish(topic, 2)
            await until(lambda: list(second.cursor.values()) == [2])
        assert await readers[1] == [1, 2]

    async def read_all(subscription):
        return [event.data async for event in subscription]

    run(main)


def test_members_see_each_other_and_typing_indicators(node, topic):
    async def main():
        async with Roost(node.url) as ann, Roost(node.url) as bob:
            await ann.create_topic(topic)
            seen, typists = [], []
            await ann.subscribe(topic, on_presence=seen.append, on_typing=typists.append)
            room = await bob.subscribe(topic, on_presence=lambda _: None)
            await room.set_presence({"name": "Bob"})
            await until(lambda: seen and any(member.state == {"name": "Bob"} for member in seen[-1].members))
            await room.typing()
            await until(lambda: typists and typists[-1])
            assert typists[-1][0].connection == bob.session.session_id
            await room.typing(False)
            await until(lambda: not typists[-1])
            assert (await ann.presence(topic)).count == 2
            await room.unsubscribe()
            for call in (room.typing, lambda: room.set_presence({})):
                with pytest.raises(RoostError) as error:
                    await call()
                assert code_of(error) == "CLOSED"
            await until(lambda: seen[-1].count == 1)
            assert [each.connection for each in seen[-1].left] == [bob.session.session_id]

    run(main)


def test_a_request_can_have_several_replies(node, topic):
    async def main():
        async with Roost(node.url) as roost:
            await roost.create_topic(topic)

            async def answer(request):
                await request.reply(request.data + 1)
                return request.data + 2

            responder = await roost.respond(topic, answer)
            parts = []
            assert await roost.request(topic, 1, on_reply=parts.append) == 3 and parts == [2, 3]
            await responder.unsubscribe()
            with pytest.raises(RoostError) as error:
                await roost.request(topic, 1)
            assert code_of(error) == "NO_RESPONDER"

    run(main)


def test_a_responder_can_share_its_topic_with_a_subscriber_that_watches_presence(node, topic):
    async def main():
        async with Roost(node.url) as roost:
            await roost.create_topic(topic)
            events = asyncio.Queue()
            roost.on("error", events.put_nowait)
            await roost.respond(topic, lambda request: "pong")
            await roost.subscribe(topic, on_presence=events.put_nowait)
            assert (await events.get()).count == 1
            assert await roost.request(topic, "ping") == "pong"

    run(main)


def test_the_requester_receives_the_exception_of_a_responder(node, topic):
    async def main():
        async with Roost(node.url) as roost:
            await roost.create_topic(topic)
            errors = []
            roost.on("error", errors.append)

            async def answer(request):
                await request.reply("one moment")
                if request.data == "long":
                    raise ValueError("é" * 5_000)
                return {"set": {1}}[request.data]

            await roost.respond(topic, answer)
            said = {}
            for question in ("tea", "long", "set"):
                parts = []
                with pytest.raises(RoostError) as error:
                    await roost.request(topic, question, on_reply=parts.append)
                assert code_of(error) == "RESPONDER_FAILED" and parts == ["one moment"]
                said[question] = error.value.message
            assert said["tea"] == "KeyError 'tea'" and said["long"] == "é" * 2_048
            assert "as JSON" in said["set"]
            await until(lambda: len(errors) == 3)

    run(main)


def test_errors_for_wrong_arguments_show_the_correct_form():
    async def fetch():
        return "token"

    def told(call):
        with pytest.raises((TypeError, ValueError, RoostError)) as error:
            call()
        return str(error.value)

    for make in (Roost, Publisher):
        assert "ws://127.0.0.1:6336" in told(lambda: make("localhost:port"))
        assert "use 'ws://'" in told(lambda: make(["ftp://a"]))
        assert "tokn" in told(lambda: make("ws://a", tokn=1))
        assert "leave out the parentheses" in told(lambda: make("ws://a", token=fetch()))
    assert "as a list" in told(lambda: Roost("ws://a", "ws://b"))

    async def main():
        roost = Roost("ws://127.0.0.1:9")
        for call, words in (
            (lambda: roost.subscribe("a", print), "on_event="),
            (lambda: roost.subscribe("a", on_event=fetch()), "leave out the parentheses"),
            (lambda: roost.consume("a", print, "workers"), "on_event must be a function, not 'workers'"),
            (lambda: roost.subscribe(["a", "b"]), "one call for each topic"),
            (lambda: roost.respond("a", 4.7), "answer must be a function"),
            (lambda: roost.create_topic("a", retention={"message": 1}), "use messages"),
        ):
            with pytest.raises((TypeError, ValueError), match=words):
                await call()
        assert "disconnected" in told(lambda: roost.on("disconnect", print))

    run(main)


def test_a_publisher_can_exclude_its_own_session(node, topic):
    async def main():
        async with Roost(node.url) as roost:
            await roost.create_topic(topic)
            gaps = []
            subscription = await roost.subscribe(topic, on_gap=gaps.append)
            await roost.publish(topic, "skipped", except_session=roost.session.session_id)
            await roost.publish(topic, b"\xff")
            assert (await anext(subscription)).data == b"\xff" and gaps == []

    run(main)


def test_an_address_without_a_scheme_uses_ws():
    assert Roost(["localhost:6336", "[::1]:6337"]).nodes == ["ws://localhost:6336/live", "ws://[::1]:6337/live"]


def test_invalid_addresses_of_members_are_ignored():
    members = [{"listen": each} for each in ("[10.0.0.1:1]:6336", "10.0.0.1:x", "10.0.0.2:6336")]
    assert member_urls(members, "ws://10.0.0.2:6336/live") == ["ws://10.0.0.2:6336/live"]


def test_members_of_a_group_share_the_messages_and_acknowledge_them(node, topic):
    async def main():
        async with Roost(node.url) as first, Roost(node.url) as second:
            await first.create_topic(topic)
            got, failed, memberships = [], [], {}

            async def work(member, event):
                if event.data == 3 and not failed:
                    failed.append(member)
                    raise ValueError("once")
                got.append((event.data, event.attempt))

            for member in (first, second):
                member.on("error", lambda _: None)
                handler = functools.partial(work, member)
                memberships[member] = await member.consume(topic, "workers", handler, ack_timeout=LIMIT)
            for number in range(20):
                await first.publish(topic, number)
            await until(lambda: failed and len(got) == 19)
            await failed[0].ping()  # its acks have arrived before the response
            await memberships.pop(failed[0]).unsubscribe()
            await until(lambda: len(got) >= 20)
            assert sorted(got) == [(number, 2 if number == 3 else 1) for number in range(20)]
            (remaining,) = memberships
            with pytest.raises(RoostError) as error:
                await remaining.subscribe(topic)
            assert code_of(error) == "ALREADY_SUBSCRIBED"

    run(main)


def test_a_failed_job_comes_again_after_the_ack_timeout(node, topic):
    async def main():
        async with Roost(node.url) as roost:
            await roost.create_topic(topic)
            errors = []
            roost.on("error", errors.append)

            def fail(event):
                raise ValueError(event.attempt)

            await roost.consume(topic, "workers", fail, ack_timeout=0.2)
            await roost.publish(topic, 1)
            await until(lambda: len(errors) >= 2)
            assert [str(each) for each in errors[:2]] == ["1", "2"]

    run(main)


@pytest.mark.parametrize("kind", ["ack", "reply"])
def test_an_answer_for_a_lost_connection_is_not_sent_to_the_next_node(fresh_three, topic, kind):
    """`ackId` and `replyTo` are valid only on the connection that delivered them."""

    async def main():
        async with Roost([node.url for node in fresh_three]) as roost:
            await roost.create_topic(topic)
            fresh_three.await_equal_vectors()
            working, errors = {}, []
            roost.on("error", errors.append)

            async def work(message):
                finished = asyncio.Event()
                working.setdefault(message.data, finished)  # a redelivered job never finishes
                await finished.wait()
                return message.data

            send = roost.publish if kind == "ack" else roost.request
            worker = await (roost.consume(topic, "workers", work) if kind == "ack" else roost.respond(topic, work))
            old = asyncio.create_task(send(topic, "old"))
            await until(lambda: "old" in working)
            fresh_three[0].kill()
            await until(lambda: worker.live and roost.session.node != fresh_three[0].name)
            await asyncio.gather(old, return_exceptions=True)
            new = asyncio.create_task(send(topic, "new"))
            await until(lambda: "new" in working)
            for name in ("old", "new"):
                working[name].set()
                await roost.ping()
            assert await new == "new" or kind == "ack"
            assert [error.code for error in errors] == ["DISCONNECTED"]

    run(main)


def test_the_client_refuses_invalid_messages_and_sends_the_others(node, topic):
    deep = 0
    for _ in range(70):
        deep = [deep]

    async def main():
        async with Roost(node.url) as roost:
            await roost.create_topic(topic)

            async def code(message):
                try:
                    await roost.publish(topic, message)
                except RoostError as error:
                    return error.code

            messages = ["x" * 2**21, "small", "half an emoji \ud83d", {1, 2}, float("nan"), deep, "last"]
            invalid = "INVALID_MESSAGE"
            codes = await asyncio.gather(*map(code, messages))
            assert codes == ["MESSAGE_TOO_LARGE", None, invalid, invalid, invalid, invalid, None]
            assert [each.data for each in (await roost.history(topic)).messages] == ["small", "last"]

    run(main)


def test_every_call_times_out_if_no_node_responds(topic):
    async def main():
        async with Roost("ws://127.0.0.1:9", timeout=0.5, outbox_limit=2) as roost:
            calls = [roost.publish(topic, 1, timeout=0.5), roost.subscribe(topic), roost.ping(), roost.get_topic(topic)]
            errors = await asyncio.gather(*calls, return_exceptions=True)
            assert [each.code for each in errors] == ["TIMEOUT", "TIMEOUT", "TIMEOUT", "OUTBOX_FULL"]
            assert errors[0].message_id and "ws://127.0.0.1:9/live failed: " in errors[0].message
            waiting = asyncio.create_task(roost.ping())
            await asyncio.sleep(0)
        with pytest.raises(RoostError) as error:
            await waiting
        assert code_of(error) == "CLOSED"

    run(main)


def test_a_cancelled_subscribe_leaves_no_subscription(node, topic):
    async def main():
        async with Roost(node.url) as roost:
            await roost.create_topic(topic)
            subscribing = asyncio.create_task(roost.subscribe(topic))
            await asyncio.sleep(0)
            subscribing.cancel()
            with pytest.raises(asyncio.CancelledError):
                await subscribing
            await roost.ping()
            assert (await roost.get_topic(topic))["subscribers"] == 0

    run(main)


def test_a_wrong_token_is_reported_and_can_be_replaced(guarded):
    good = token("ann", roles=["user"])

    async def main():
        async with Roost(guarded.url, token="wrong") as roost:
            errors = []
            roost.on("error", errors.append)
            for call in (roost.list_topics, lambda: roost.subscribe("a")):
                with pytest.raises(RoostError) as error:
                    await call()
                assert code_of(error) == "AUTH_FAILED"
            assert roost.state == "unauthorized" and [each.code for each in errors] == ["AUTH_FAILED"]
            roost.set_token(good)
            await roost.list_topics()
            assert roost.session.user == "ann"

    run(main)


def test_a_row_keeps_its_readers_until_it_is_opened_to_everybody(guarded):
    def connect(user):
        return Roost(guarded.url, token=token(user, roles=["user"]))

    async def main():
        async with connect("ann") as ann, connect("bob") as bob:

            async def visible_after(value, readers):
                await ann.publish("python/rows", {"value": value}, key="row", readers=readers, ack="stored")
                return [each.data["attributes"]["value"] for each in (await bob.history("python/rows")).messages]

            await ann.create_topic("python/rows", kind="table")
            assert await visible_after(1, {"users": ["ann"]}) == []
            assert await visible_after(2, None) == []
            for mistake in ("ann", ["ann"], {"user": ["ann"]}):
                with pytest.raises(RoostError, match="readers"):
                    await visible_after(3, mistake)
            assert await visible_after(4, "everybody") == [4]

    run(main)


def test_errors_of_a_token_function_fail_the_calls(guarded):
    def broken():
        raise ValueError("the login is down")

    async def nothing():
        pass

    async def main():
        for function, words in ((broken, "the login is down"), (nothing, "returned None")):
            async with Roost(guarded.url, token=function) as roost:
                errors = []
                roost.on("error", errors.append)
                for call in (roost.list_topics, lambda: roost.subscribe("a")):
                    with pytest.raises(RoostError, match=words) as error:
                        await call()
                    assert code_of(error) == "AUTH_FAILED"
                # The next attempt calls the new function.
                roost.set_token(lambda: token("ann", roles=["user"]))
                await roost.list_topics()

    run(main)


def test_an_expiring_token_is_renewed_without_reconnecting(guarded):
    tokens = [token("ann", roles=["user"], lifetime=20), token("ann", roles=["user"])]

    async def main():
        fetched, disconnected = [], []

        async def fetch():
            fetched.append(tokens[len(fetched)])
            return fetched[-1]

        async with Roost(guarded.url, token=fetch) as roost:
            roost.on("disconnected", disconnected.append)
            await until(lambda: len(fetched) == 2)
            await roost.list_topics()
            assert not disconnected

    run(main)


def test_the_publisher_works_in_threads_and_forked_processes(node, topic):
    assert node.call("POST", "/api/v1/topics", {"name": topic})[0] == 201
    publisher = Publisher(node.url)
    assert publisher.publish(topic, 0, ack="stored").offset == 1
    threads = [threading.Thread(target=publisher.publish, args=(topic, number)) for number in range(1, 9)]
    for thread in threads:
        thread.start()
    # The threads are still publishing. After a fork, the worker has copies of their locks, but not the threads.
    workers = []
    for number in range(9, 12):
        worker = os.fork()
        if not worker:
            status = 1
            try:
                publisher.publish(topic, number)
                asyncio.run(publisher.apublish(topic, number + 3))  # like an asynchronous Django view
                status = 0
            finally:
                os._exit(status)
        workers.append(worker)
    for thread in threads:
        thread.join(LIMIT)
    assert [os.waitpid(worker, 0)[1] for worker in workers] == [0] * 3
    for number in (15, 16):
        asyncio.run(publisher.apublish(topic, number))
    with pytest.raises(RoostError) as error:
        publisher.publish("nobody/created/this", 1)
    assert code_of(error) == "TOPIC_NOT_FOUND"
    publisher.close()
    status, answer = node.call("GET", f"/api/v1/topics/{topic}/messages")
    assert status == 200 and sorted(each["data"] for each in answer["data"]["messages"]) == list(range(17)), answer


def test_exist_ok_does_not_accept_a_less_private_topic(node, topic):
    async def main():
        async with Roost(node.url) as roost:
            for _ in range(2):
                await roost.create_topic(topic, permission=127 << 7, exist_ok=True)
            for name, settings in (("public", {}), ("foreign", {"permission": 127 << 7, "owner": "eve"})):
                await roost.create_topic(topic + name, **settings)
                await roost.create_topic(topic + name, exist_ok=True)
                with pytest.raises(RoostError, match="TOPIC_EXISTS"):
                    await roost.create_topic(topic + name, permission=127 << 7, exist_ok=True)

    run(main)

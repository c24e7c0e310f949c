"""Tests the JavaScript client in Node.js, including failovers without missing or repeated messages."""

import pytest

from cluster import LIMIT, ROOT, Cluster, eventually
from javascript import Program, needs_node
from tokens import token

pytestmark = needs_node


@pytest.fixture
def library():
    return ROOT / "Sources/Clients/JavaScript/roost.js"


@pytest.fixture
def script(library, topic):
    """Runs JavaScript code with the client library. See fixtures/script.mjs."""
    programs = []

    def start(nodes, source, token=""):
        urls = ",".join(node.url for node in nodes)
        programs.append(Program("script.mjs", library.parent, urls, topic, token, text=source))
        return programs[-1]

    def run(nodes, source, token=""):
        program = start(nodes, source, token)
        program.until("done")
        return program

    run.start = start
    yield run
    for program in programs:
        program.end()


@pytest.fixture
def uncompressed(monkeypatch):
    """New nodes do not compress. Node.js needs far more time to inflate an event than the client needs to handle it."""
    monkeypatch.setenv("ROOST_COMPRESSION", "false")


@pytest.fixture
def fresh_node():
    with Cluster(1) as cluster:
        yield cluster[0]


def test_failover_to_another_node_and_back_neither_loses_nor_repeats_messages(fresh_three, library, topic):
    program = Program("follow.mjs", library, ",".join(node.url for node in fresh_three), topic, 1_500)
    try:
        program.until("acknowledged", 50)
        fresh_three.await_topic(topic)
        by_name = {node.name: node for node in fresh_three}
        for killed in range(2):
            victim = by_name[program.until("connected", killed + 1)[-1]["node"]]
            victim.kill()
            there = program.until("connected", killed + 2)[-1]["node"]
            assert there != victim.name
            victim.start()
            fresh_three.await_members(3)
            program.until("acknowledged", len(program.of("acknowledged")) + 50)
        program.tell("stop")
        program.until("waiting")
        count = len(program.of("acknowledged"))
        assert program.until("event", count) == list(range(count))
        assert program.of("acknowledged") == list(range(count))
        assert program.of("gap") == [] and program.of("error") == []
        last = [count - 3, count - 2, count - 1]
        assert program.of("described") == [{"name": topic, "listed": [topic], "last": last}]
        program.tell("destroy")
        program.until("destroyed")
        assert program.process.wait(LIMIT) == 0
    finally:
        program.end()


def test_the_client_tries_the_next_node_if_the_first_is_unreachable(node, library, topic):
    program = Program("follow.mjs", library, f"ws://127.0.0.1:9,{node.url}", topic, 3)
    try:
        program.tell("stop")
        program.until("waiting")
        assert program.until("event", 3)[:3] == [0, 1, 2]
    finally:
        program.end()


def test_all_kinds_of_subscriptions_receive_everything_while_nodes_are_killed(uncompressed, fresh_three, script, topic):
    count = 600
    program = script.start(fresh_three.nodes, f"const count = {count};" + """
        let connections = 0;
        roost.on("connected", () => (connections += 1));
        roost.on("connected", ({ node }) => say("connected", node));
        roost.on("gap", (gap) => say("gap", gap));
        await roost.createTopic(topic);
        const got = { named: [], wild: [], even: [], late: [], mounted: [] };
        const into = (name) => (event) => got[name].push(event.data.n);
        await roost.subscribe(topic, { onEvent: into("named") });
        await roost.subscribe("test/#", { onEvent: into("wild") });
        await roost.subscribe(topic, { filters: { isEven: true }, onEvent: into("even") });
        let [cursor, isDone] = ["beginning", false];
        // Like a component that is mounted repeatedly: each subscription continues at the last cursor.
        const mounted = (async () => {
          while (!isDone || got.mounted.length < count) {
            const onEvent = (event, subscription) => {
              into("mounted")(event);
              cursor = subscription.cursor;
            };
            const subscription = await roost.subscribe(topic, { since: cursor, onEvent, timeout: Infinity });
            await new Promise((resolve) => setTimeout(resolve, 50));
            await subscription.unsubscribe();
          }
        })();
        for (let n = 0; n < count; n += 1) {
          await until(() => connections > n / 150); // one node is killed for every 150 messages
          const options = { ack: "replicated", messageId: `${topic} ${n}` };
          while ((await code(roost.publish(topic, { n, isEven: n % 2 === 0 }, options))) !== "settled");
          if (n % 50 === 0) say("published", n);
          if (n === count / 2) await roost.subscribe(topic, { since: "beginning", onEvent: into("late") });
        }
        isDone = true;
        await mounted;
        await until(() => Object.values(got).flat().length >= 4.5 * count);
        say("got", got);
    """)
    by_name = {node.name: node for node in fresh_three}
    fresh_three.await_topic(topic)
    for killed in range(3):
        program.until("published", 3 * killed + 2)
        victim = by_name[program.until("connected", killed + 1)[-1]]
        victim.kill()
        program.until("connected", killed + 2)
        victim.start()
        fresh_three.await_members(3)
    got = program.until("got")[0]
    everything = list(range(count))
    assert got.pop("even") == everything[::2]
    assert got == dict.fromkeys(["named", "wild", "late", "mounted"], everything)
    assert program.of("gap") == []


def test_the_client_discovers_the_other_nodes(fresh_three, script, topic):
    program = script.start(fresh_three[:1], """
        await roost.createTopic(topic);
        await roost.subscribe(topic, { onEvent: (event) => say("event", event.data) });
        await until(() => roost.nodes.length === 3);
        say("ready");
        await new Promise((resolve) => roost.on("disconnected", resolve));
        await roost.publish(topic, "after");
        await until(() => false);
    """)  # fmt: skip
    program.until("ready")
    fresh_three.await_equal_vectors()
    fresh_three[0].kill()
    assert program.until("event") == ["after"]


def test_a_message_that_is_resent_after_a_crash_is_delivered_once(fresh_three, library, topic):
    first, second, third = fresh_three

    def publish(node, message, **more):
        status, answer = node.call("POST", f"/api/v1/topics/{topic}/messages", {"message": message, **more})
        assert status == 201, answer
        return answer["data"]

    assert first.call("POST", "/api/v1/topics", {"name": topic})[0] == 201
    publish(first, 0)
    fresh_three.await_equal_vectors()
    program = Program("repeated.mjs", library, f"{first.url},{second.url}", topic)
    try:
        assert program.until("event") == [0]
        for node in (second, third):
            node.kill()
        publish(first, 1, messageId="one")
        assert program.until("event", 2) == [0, 1]
        first.kill()  # it had the only copy
        second.start()
        assert publish(second, 1, messageId="one")["offset"] == 1, "the second node had the first message"
        publish(second, 2, messageId="two")
        assert program.until("event", 3) == [0, 1, 2]
        assert program.of("gap") == [] and program.of("error") == []
    finally:
        program.end()


def test_the_client_refuses_invalid_messages_and_sends_the_others(node, script):
    program = script([node], """
        await roost.createTopic(topic);
        const calls = ["x".repeat(2 ** 21), "small", "half an emoji \\ud83d", 7n];
        let deep = 0;
        for (let level = 0; level < 70; level += 1) deep = [deep];
        calls.push(deep, "last");
        say("codes", await Promise.all(calls.map((each) => code(roost.publish(topic, each)))));
        const { messages } = await roost.history(topic);
        say("messages", messages.map((each) => each.data));
    """)
    invalid = "INVALID_MESSAGE"
    assert program.of("codes") == [["MESSAGE_TOO_LARGE", "settled", invalid, invalid, invalid, "settled"]]
    assert program.of("messages") == [["small", "last"]]


def test_the_client_publishes_messages_up_to_the_maximum_depth(node, script):
    program = script([node], """
        await roost.createTopic(topic);
        let deep = 0;
        for (let level = 0; level < 62; level += 1) deep = [deep];
        say("codes", [await code(roost.publish(topic, deep)), await code(roost.publish(topic, [deep]))]);
    """)
    assert program.of("codes") == [["settled", "INVALID_MESSAGE"]]


def test_resubscribing_while_history_arrives_loses_nothing(uncompressed, fresh_node, script):
    program = script([fresh_node], """
        await roost.createTopic(topic);
        await Promise.all(Array.from({ length: 500 }, (_, i) => roost.publish(topic, i)));
        for (let round = 0; round < 20; round += 1) {
          let count = 0;
          const first = await roost.subscribe(topic, { since: "beginning", onEvent: () => (count += 1) });
          await until(() => count > round * 10);
          first.unsubscribe();
          const got = [];
          const second = await roost.subscribe(topic, { since: "beginning", onEvent: (event) => got.push(event.data) });
          await until(() => got.length >= 500);
          if (got.some((each, i) => each !== i)) say("wrong", [round, got.slice(0, 10)]);
          await second.unsubscribe();
          say("round", round);
        }
    """)
    assert program.of("wrong") == []


def test_a_request_made_on_connecting_is_sent_once(node, script):
    program = script([node], """
        const answer = new Promise((resolve) => roost.on("connected", () => resolve(roost.createTopic(topic))));
        say("created", (await answer).created);
        say("sent", sockets[0].frames.filter((each) => each.includes("create-topic")).length);
    """)
    assert program.of("created") == [True] and program.of("sent") == [1]


def test_each_subscription_to_the_same_topic_applies_its_own_filters(node, script):
    program = script([node], """
        await roost.createTopic(topic);
        await roost.publish(topic, { colour: "red", n: 0 });
        const got = { all: [], red: [], late: [], wild: [] };
        const into = (name) => ({ onEvent: (event) => got[name].push(event.data.n), onGap: (gap) => say("gap", gap) });
        await roost.subscribe(topic, { filters: { colour: "red" }, since: "beginning", ...into("red") });
        const all = await roost.subscribe(topic, into("all"));
        const wild = await roost.subscribe("test/+", into("wild"));
        for (const n of [1, 2, 3, 4]) await roost.publish(topic, { colour: n % 2 ? "red" : "blue", n });
        await roost.subscribe(topic, { since: "beginning", ...into("late") });
        await until(() => Object.values(got).flat().length >= 16);
        await all.unsubscribe();
        await wild.unsubscribe();
        await roost.publish(topic, { colour: "red", n: 5 });
        await until(() => Object.values(got).flat().length >= 18);
        say("got", got);
    """)
    got = program.of("got")[0]
    assert got == {"all": [1, 2, 3, 4], "red": [0, 1, 3, 5], "late": [0, 1, 2, 3, 4, 5], "wild": [1, 2, 3, 4]}
    assert program.of("gap") == []


# The large history exceeds the socket's buffers, so the node is still sending it when the second subscribe arrives.
@pytest.mark.parametrize("durability, size", [("disk", 100_000), ("memory", 1)])
@pytest.mark.parametrize("suffix", ["", "/#"])
def test_a_subscription_without_since_skips_the_history_that_another_one_reads(
    uncompressed, fresh_node, script, durability, size, suffix
):
    program = script([fresh_node], f"const [durability, size, suffix] = {[durability, size, suffix]};" + """
        await roost.createTopic(topic, { durability });
        const publish = (n) => roost.publish(topic, { n, padding: "x".repeat(size) });
        for (let n = 0; n < 200; n += 1) await publish(n);
        const got = { replaying: [], new: [] };
        const into = (name) => ({ onEvent: (event) => got[name].push(event.data.n), onGap: (gap) => say("gap", gap) });
        await roost.subscribe(topic, { since: "beginning", ...into("replaying") });
        await roost.subscribe(topic + suffix, into("new"));
        await publish(200);
        await until(() => got.replaying.includes(200) && got.new.includes(200));
        say("got", got);
    """)
    assert program.of("got") == [{"replaying": list(range(201)), "new": [200]}]
    assert program.of("gap") == []


@pytest.mark.parametrize("suffix", ["", "/#"])
def test_overlapping_subscriptions_report_no_gap_for_earlier_messages_of_another_node(three, script, suffix):
    program = script(three.nodes, f"const suffix = '{suffix}';" + """
        const [writer, reader] = [0, 1].map((index) => client({ nodes: [nodes[index]], discover: false }));
        await writer.createTopic(topic, { durability: "memory" });
        for (const n of [1, 2, 3]) await writer.publish(topic, n); // the reader's node does not get these
        await until(async () => (await code(reader.getTopic(topic))) === "settled");
        const got = [[], []];
        const into = (list) => ({ onEvent: (event) => list.push(event.data), onGap: (gap) => say("gap", gap) });
        await reader.subscribe(topic, into(got[0]));
        await reader.subscribe(topic + suffix, into(got[1]));
        await writer.publish(topic, 4);
        await until(() => got.every((each) => each.includes(4)));
        say("got", got);
    """)
    assert program.of("got") == [[[4], [4]]] and program.of("gap") == []


def test_the_cursor_in_a_listener_includes_the_current_event(node, script):
    program = script([node], """
        await roost.createTopic(topic);
        for (const n of [1, 2, 3]) await roost.publish(topic, n);
        let kept;
        const before = [];
        const onEvent = (event, subscription) => {
          before.push(event.data);
          if (event.data === 3) kept = subscription.cursor;
        };
        await roost.subscribe(topic, { since: "beginning", onEvent });
        await until(() => kept);
        const after = [];
        await client().subscribe(topic, { since: kept, onEvent: (event) => after.push(event.data) });
        await roost.publish(topic, 4);
        await until(() => after.length);
        say("got", after);
    """)
    assert program.of("got") == [[4]]


def test_topic_names_may_equal_names_of_object_properties(node, script):
    program = script([node], """
        const names = ["search", "length", "constructor", "__proto__", "last", "time"];
        for (const name of names) await roost.createTopic(name);
        for (const name of names) await roost.publish(name, name);
        const got = [];
        const onEvent = (event) => got.push(event.data);
        await roost.subscribe(names, { since: "beginning", onEvent });
        await until(() => got.length === names.length);
        const again = client();
        await again.subscribe(names, { since: { last: 1 }, onEvent });
        await until(() => got.length === 2 * names.length);
        say("got", got.sort());
    """)
    names = ["search", "length", "constructor", "__proto__", "last", "time"]
    assert program.of("got") == [sorted(names * 2)]


def test_history_is_read_backwards_page_by_page(node, script):
    program = script([node], """
        await roost.createTopic(topic);
        await Promise.all([0, 1, 2, 3, 4].map((n) => roost.publish(topic, n))); // several may have the same time
        for (let before, more = true; more; ) {
          const page = await roost.history(topic, { before, limit: 2 });
          say("page", page.messages.map((each) => each.data));
          [before] = page.messages;
          more = before !== undefined;
        }
        const newest = await roost.history(topic, { limit: 2 });
        const older = await roost.history(topic, { before: newest.messages[0].id, limit: 2 });
        say("by id", older.messages.map((each) => each.data));
    """)
    assert program.of("page") == [[3, 4], [1, 2], [0], []]
    assert program.of("by id") == [[1, 2]]


def test_errors_without_a_listener_go_to_the_console(node, script):
    program = script([node], """
        const shown = [];
        console.error = (error) => shown.push(error.message);
        const other = new Roost({ nodes, WebSocket });
        await other.createTopic(topic);
        const fail = () => { throw new Error("a bug"); };
        await other.subscribe(topic, { onEvent: fail });
        await other.publish(topic, 1);
        await until(() => shown.length > 0);
        const heard = [];
        other.on("error", (error) => heard.push(error.message));
        await other.publish(topic, 2);
        await until(() => heard.length > 0);
        say("errors", [shown, heard]);
        other.close();
    """)
    assert program.of("errors") == [[["a bug"], ["a bug"]]]


def test_a_subscription_ends_with_an_error_if_its_topic_is_deleted_or_access_is_revoked(guarded, script):
    guarded.call("POST", "/api/v1/topics", {"name": "open"})
    guarded.call("POST", "/api/v1/topics", {"name": "gone"})
    program = script.start([guarded], """
        for (const name of ["open", "gone"]) await roost.subscribe(name, { onEnd: (error) => say(name, error.code) });
        say("ready");
        await new Promise(() => {});
    """, token("ann", roles=["user"]))  # fmt: skip
    program.until("ready")
    assert guarded.call("PUT", "/api/v1/topics/open", {"permission": 0})[0] == 200
    assert guarded.call("DELETE", "/api/v1/topics/gone")[0] == 200
    assert program.until("open") == ["PERMISSION_DENIED"]
    assert program.until("gone") == ["TOPIC_NOT_FOUND"]


def test_the_token_is_sent_in_a_message_and_a_wrong_one_is_reported(guarded, script):
    program = script([guarded], """
        const wrong = client({ token: "wrong" });
        wrong.on("error", (error) => say("error", error.code));
        say("codes", [await code(wrong.listTopics()), await code(wrong.subscribe("a")), wrong.state]);
        const missing = client({ token: undefined });
        say("missing", [await code(missing.listTopics()), missing.state]);
        wrong.setToken(token);
        say("listed", await code(wrong.listTopics()));
        say("urls", sockets.filter((each) => each.url.includes("token")).length);
        say("user", wrong.session.user);
    """, token("ann", roles=["user"]))  # fmt: skip
    assert program.of("codes") == [["AUTH_FAILED", "AUTH_FAILED", "unauthorized"]]
    assert program.of("error") == ["AUTH_FAILED"]
    assert program.of("missing") == [["AUTH_REQUIRED", "unauthorized"]]
    assert program.of("listed") == ["settled"] and program.of("urls") == [0] and program.of("user") == ["ann"]


def test_a_slow_token_function_is_called_only_once(guarded, script):
    program = script([guarded], """
        let count = 0;
        const later = (resolve) => setTimeout(() => resolve(token), 11_000); // longer than the timeout of a request
        const slow = client({ token: () => ((count += 1), new Promise(later)) });
        await slow.listTopics();
        say("count", count);
    """, token("ann", roles=["user"]))  # fmt: skip
    assert program.of("count") == [1]


def test_an_expiring_token_is_renewed_without_reconnecting(guarded, script):
    program = script([guarded], """
        let count = 0;
        const short = client({ token: () => (count += 1) === 1 ? token.split(" ")[0] : token.split(" ")[1] });
        short.on("expiring", ({ expiresAt }) => say("expiring", expiresAt));
        short.on("disconnected", (value) => say("disconnected", value));
        await until(() => count === 2);
        await short.listTopics();
        say("sockets", sockets.length);
    """, f"{token('ann', roles=['user'], lifetime=20)} {token('ann', roles=['user'])}")  # fmt: skip
    assert len(program.of("expiring")) == 1 and program.of("disconnected") == [] and program.of("sockets") == [1]


def test_presence_is_correct_after_a_failover(fresh_three, script, connect_client, topic):
    first, second, third = fresh_three
    observer = connect_client(third)
    observer.create(topic)
    fresh_three.await_equal_vectors()
    stays, leaves = connect_client(third), connect_client(third)
    for each in (stays, leaves):
        each.subscribe(topic, presence=True)
    program = script.start([first, second], """
        const seen = ({ members, joined, left }) => {
          const ids = (list) => list.map((each) => each.connection).sort();
          say("members", { all: ids(members), joined: ids(joined), left: ids(left), own: roost.session.sessionId });
        };
        roost.on("connected", () => say("connected"));
        await roost.subscribe(topic, { onPresence: seen });
        await roost.setPresence(topic, { name: "me" });
        say("ready");
        await new Promise(() => {});
    """)  # fmt: skip
    ids = {each: each.session["data"]["sessionId"] for each in (stays, leaves)}

    def shown(*others):
        program.until("members")
        last = program.until("members", len(program.of("members")))[-1]
        return sorted([*(ids[each] for each in others), last["own"]]) == last["all"] or program.poll()

    program.until("ready")
    eventually("both are shown", lambda: shown(stays, leaves))
    first.kill()
    leaves.close()
    program.until("connected", 2)
    eventually("one is shown", lambda: shown(stays))

    def own_state():
        members = observer.ask("presence", topicName=topic)["members"]
        return [each.get("state") for each in members if "state" in each] == [{"name": "me"}]

    eventually("it sets its presence state again", own_state)


def test_node_addresses_have_the_same_formats_as_in_other_clients(node, script):
    program = script([node], """
        const host = nodes[0].replace("ws://", "");
        for (const given of [[host, { WebSocket }], [[host], { WebSocket }], [{ nodes: host, WebSocket }]]) {
          const other = new Roost(...given);
          await other.ping();
          say("nodes", other.nodes);
          other.close();
        }
    """)
    assert program.of("nodes") == [[f"{node.url}/live"]] * 3


# Invalid calls to the client. Each comes with words that its error message must contain, which name the mistake and the
# correct form.
WRONG = {
    "new Roost()": ["not an address", "ws://localhost:6336"],
    "new Roost({ nodes: [] })": ["not an address", "ws://localhost:6336"],
    "new Roost('nats://localhost:4222')": ["nats://localhost:4222", "ws://localhost:6336"],
    "new Roost('localhost:port')": ["localhost:port", "ws://localhost:6336"],
    "new Roost({ url: nodes })": ['"url"', "nodes"],
    "roost.on('message', say)": ['"message"', "connected"],
    "roost.subscribe(topic, { onMessage: say })": ['"onMessage"', "onEvent"],
    "roost.consume(topic, 'group', say, { timeoutMs: 1 })": ['"timeoutMs"', "ackTimeout"],
    "roost.publish(topic, 1, { acks: 'stored' })": ['"acks"', "ack"],
    "roost.request(topic, 1, { timeoutMs: 1 })": ['"timeoutMs"', "onReply"],
    "roost.listTopics({ prefix: 'chat' })": ['"prefix"', "filter"],
    "roost.createTopic('a', { historySize: 1 })": ['"historySize"', "retention"],
    "roost.history(topic, { last: 1 })": ['"last"', "limit"],
    "roost.history(topic, 50)": ["must be an object"],
    "roost.publish(topic, 1, say)": ["must be an object"],
    "roost.publish(topic, new Uint8Array(2))": ["base64"],
    "roost.publish(topic, new ArrayBuffer(2))": ["base64"],
    "roost.publish(topic, new Blob([]))": ["base64"],
    "roost.subscribe(topic, say, { since: 50 })": ['"since"', '"last"'],
    "roost.consume(topic, 'group')": ["must be a function"],
    "roost.respond(topic)": ["must be a function"],
    "roost.on('connected')": ["must be a function"],
}


def test_errors_for_unknown_options_name_the_known_ones(node, script):
    program = script([node], f"await roost.createTopic(topic); const calls = {list(WRONG)};" + """
        for (const source of calls) {
          try {
            await new Function("scope", `with (scope) return ${source}`)(scope);
            say("wrong", [source, "nothing", ""]);
          } catch (error) {
            say("wrong", [source, error.code, error.message]);
          }
        }
    """)
    told = {source: (code, message) for source, code, message in program.of("wrong")}
    assert told.keys() == WRONG.keys()
    for source, words in WRONG.items():
        code, message = told[source]
        assert code == "INVALID_MESSAGE" and all(each in message for each in words), (source, code, message)


def test_subscribe_accepts_a_function_instead_of_options(node, script):
    program = script([node], """
        await roost.createTopic(topic);
        const got = [];
        await roost.subscribe(topic, (event) => got.push(event.data));
        await roost.publish(topic, 1);
        await until(() => got.length);
        say("got", got);
    """)
    assert program.of("got") == [[1]]


def test_calls_on_an_ended_subscription_fail_with_closed(node, script):
    program = script([node], """
        await roost.createTopic(topic);
        const room = await roost.subscribe(topic, { onTyping: say });
        await room.typing();
        await room.unsubscribe();
        say("codes", [await code(room.typing()), await code(room.setPresence({})), await code(room.unsubscribe())]);
    """)
    assert program.of("codes") == [["CLOSED", "CLOSED", "settled"]]


def test_errors_from_the_token_function_are_reported(guarded, script):
    program = script([guarded], """
        let calls = 0;
        const fetch = () => {
          if (++calls === 1) throw new Error("no login");
          return token;
        };
        const broken = client({ token: fetch });
        broken.on("error", (error) => say("error", error.code));
        say("failed", await broken.listTopics().catch((error) => [error.code, error.message]));
        say("later", await code(broken.listTopics()));
        const silent = client({ token: () => undefined });
        silent.on("error", () => {});
        say("silent", await code(silent.listTopics()));
    """, token("ann", roles=["user"]))  # fmt: skip
    ((code, message),) = program.of("failed")
    assert code == "AUTH_FAILED" and "no login" in message
    assert program.of("error") == ["AUTH_FAILED"]
    assert program.of("later") == ["settled"] and program.of("silent") == ["AUTH_REQUIRED"]


def test_the_requester_receives_the_error_of_a_responder(node, script):
    program = script([node], """
        await roost.createTopic(topic);
        const responder = client();
        responder.on("error", (error) => say("error", error.message));
        const answers = { unknown: () => { throw new Error("unknown product"); }, huge: () => 7n };
        await responder.respond(topic, async (message) => answers[message]());
        const ask = (message) => roost.request(topic, message).catch((error) => [error.code, error.message]);
        say("unknown", await ask("unknown"));
        say("huge", await ask("huge").then((answer) => answer?.[0]));
    """)
    assert program.of("unknown") == [["RESPONDER_FAILED", "unknown product"]]
    assert program.of("huge") == ["RESPONDER_FAILED"] and len(program.of("error")) == 2


def test_responders_answer_requests(three, script, connect_client, topic):
    connect_client(three[0]).create(topic)
    three.await_equal_vectors()
    program = script(three.nodes[:1], """
        const responder = client({ nodes: [nodes[0]] });
        await responder.respond(topic, async (message, { reply }) => {
          await reply(message + 1);
          return message + 2;
        });
        const parts = [];
        say("answer", [await roost.request(topic, 1, { onReply: (part) => parts.push(part) }), parts]);
        responder.close();
        say("nobody", await code(until(() => code(roost.request(topic, 1)).then((each) => each === "NO_RESPONDER"))));
    """)
    assert program.of("answer") == [[3, [2, 3]]] and program.of("nobody") == ["settled"]


def test_members_of_a_group_share_the_messages_and_acknowledge_them(node, script):
    program = script([node], """
        await roost.createTopic(topic);
        const got = [[], []];
        const all = () => [...new Set(got.flat())]; // a slow ack causes a redelivery
        let failures = 0;
        for (const list of got) {
          const member = client();
          member.on("error", () => {});
          await member.consume(topic, "workers", async (event) => {
            if (event.data === 3 && (failures += 1) === 1) throw new Error("once");
            list.push(event.data);
          }, { ackTimeout: 200 });
        }
        for (let n = 0; n < 20; n += 1) await roost.publish(topic, n);
        await until(() => all().length === 20);
        say("got", all().sort((a, b) => a - b));
    """)
    assert program.of("got") == [list(range(20))]


def test_acks_and_replies_for_a_lost_connection_are_not_sent_to_the_next_node(fresh_three, script, connect_client):
    """`ackId` and `replyTo` are valid only on the connection that delivered them."""
    for name in ("jobs", "prices"):
        connect_client(fresh_three[0]).create(name)
    fresh_three.await_equal_vectors()
    program = script.start(fresh_three, """
        const finish = [];
        const work = () => new Promise((resolve) => finish.push(resolve));
        roost.on("error", (error) => say("error", error.code));
        await roost.consume("jobs", "workers", work);
        await roost.respond("prices", work);
        await roost.publish("jobs", 1);
        const asked = code(roost.request("prices", "tea"));
        await until(() => finish.length === 2);
        say("working");
        await asked;
        await roost.ping();
        finish[0]();
        finish[1]();
        await roost.ping();
        await roost.ping();
        say("sent", sockets.at(-1).frames.map((each) => JSON.parse(each).method));
    """)  # fmt: skip
    program.until("working")
    fresh_three[0].kill()
    assert not {"ack", "reply"} & set(program.until("sent")[0])
    assert program.of("error") == ["DISCONNECTED"] * 2


def test_the_client_tries_the_next_node_if_a_socket_reports_an_error_and_no_close(node, script):
    """In Node.js 22, a WebSocket that cannot connect reports an error but no `close` event."""
    program = script([node], """
        class WithoutClose extends WebSocket {
          set onclose(listener) {}
        }
        const other = client({ nodes: ["127.0.0.1:9", ...nodes], WebSocket: WithoutClose });
        other.on("disconnected", ({ code, reason }) => say("disconnected", [code, reason]));
        await other.ping();
    """)
    assert program.of("disconnected") == [[1006, ""]], "the client must not wait for its timeout"


def test_exist_ok_ignores_only_that_the_topic_exists(node, script):
    program = script([node], """
        const create = (name) => roost.createTopic(name, { existOk: true });
        say("created", [(await create(topic)).created, (await create(topic)).created]);
        say("codes", [await code(roost.createTopic(topic)), await code(create("a/#"))]);
    """)
    assert program.of("created") == [[True, False]]
    assert program.of("codes") == [["TOPIC_EXISTS", "INVALID_MESSAGE"]]


def test_the_session_states_the_limits_and_the_expiry_of_the_token(guarded, script, connect_client):
    ann = token("ann", roles=["user"])
    stated = connect_client(guarded, ann).session["data"]
    assert stated["limits"]["messageBytes"] == 2**20 and stated["limits"]["subscriptions"] > 0
    (session,) = script([guarded], 'await roost.ping(); say("session", roost.session);', ann).of("session")
    assert (session["limits"], session["expires_at"]) == (stated["limits"], stated["expires_at"])


def test_exist_ok_does_not_accept_a_less_private_topic(guarded, script):
    program = script([guarded], """
        const permission = 127 << 7;
        const create = (name) => roost.createTopic(topic + name, { permission, existOk: true });
        await roost.createTopic(topic + "public");
        await roost.createTopic(topic + "foreign", { permission, owner: "eve" });
        await create("own");
        say("results", [(await create("own")).created, await code(create("public")), await code(create("foreign"))]);
    """, token("ann", roles=["admin"]))
    assert program.of("results") == [[False, "TOPIC_EXISTS", "TOPIC_EXISTS"]]

"""Two test clients for Centrifugo's protocol: centrifuge-python, whose events are recorded, and a raw client."""

import asyncio
import collections
import contextlib
import json

import cent
import centrifuge
from centrifuge.protocol.client_pb2 import Command
from websockets.exceptions import ConnectionClosed

from cluster import LIMIT
from live import connect
from mqtt import sized
from tokens import token

SECRET, API_KEY = "secret", "the-key"
HISTORY = {"history_size": 10_000, "history_ttl": "1h30m", "force_recovery": True}
OPEN = {"allow_subscribe_for_client": True}
CONFIGURATION = {
    "engine": {"type": "redis"},
    "http_api": {"key": API_KEY},
    "client": {
        "token": {"hmac_secret_key": SECRET, "audience": "app"}, "channel_limit": 8, "ping_interval": "1h",
        "subscribe_to_user_personal_channel": {"enabled": True, "personal_channel_namespace": "closed"},
    },
    "channel": {
        "without_namespace": {
            **HISTORY, **OPEN, "presence": True, "join_leave": True, "allow_tags_filter": True,
            "allow_user_limited_channels": True, "allowed_delta_types": ["fossil"],
            **{f"allow_{each}_for_subscriber": True for each in ("publish", "history", "presence")},
        },
        "namespaces": [
            {"name": "closed", **HISTORY}, {"name": "small", **HISTORY, **OPEN, "history_size": 2},
            {"name": "plain", **OPEN, "allow_publish_for_client": True},
            {"name": "cache", **HISTORY, **OPEN, "force_recovery_mode": "cache"},
        ],
    },
}  # fmt: skip


def flags(folder, configuration=CONFIGURATION):
    file = folder / "centrifugo.json"
    file.write_text(json.dumps(configuration, indent="\t"))
    file.chmod(0o600)
    return ["--centrifugo-config", str(file)]


def signed(user, **claims):
    return token(user, **{"secret": SECRET, "aud": "app", **claims})


def api(node, key=API_KEY):
    return cent.Client(f"http://{node.front}/api", key, timeout=LIMIT)


def publish(node, channel, data, **options):
    with api(node) as server:
        return server.publish(cent.PublishRequest(channel=channel, data=data, **options))


def address(node):
    return f"{node.url}/connection/websocket"


class Recorder:
    """Queues the events of a client or a subscription of centrifuge-python."""

    def __init__(self, source):
        self._queues = collections.defaultdict(asyncio.Queue)
        for name in dir(source.events):
            if name.startswith("on_"):
                setattr(source.events, name, self._queues[name.removeprefix("on_")].put)

    async def next(self, event):
        return await asyncio.wait_for(self._queues[event].get(), LIMIT)


@contextlib.asynccontextmanager
async def client(node, user, claims=None, **options):
    """A connected client of centrifuge-python. Its attribute `seen` is a Recorder."""
    made = centrifuge.Client(address(node), token=signed(user, **claims or {}), timeout=LIMIT, **options)
    made.seen = Recorder(made)
    await made.connect()
    made.id = (await made.seen.next("connected")).client
    try:
        yield made
    finally:
        await made.disconnect()


async def subscribe(connection, channel, **options):
    subscription = connection.new_subscription(channel, **options)
    subscription.seen = Recorder(subscription)
    await subscription.subscribe()
    await subscription.seen.next("subscribed")
    return subscription


class Raw:
    """A JSON client that shows the frames and close codes."""

    def __init__(self, node, **options):
        self.socket = connect(address(node), legacy=True, **options)
        self._pushes = collections.deque()

    def frame(self):
        """The next frame that is not a ping. A close frame is returned as {"close": code}."""
        try:
            while not (frame := json.loads(self.socket.recv(LIMIT))):
                with contextlib.suppress(ConnectionClosed):
                    self.socket.send("{}")
            return frame
        except ConnectionClosed as closed:
            return {"close": closed.rcvd and closed.rcvd.code}

    def ask(self, command, **body):
        """Returns the result, the error code or the close code."""
        self.socket.send(json.dumps({"id": 1, command: body}))
        while "push" in (frame := self.frame()):
            self._pushes.append(frame["push"])
        return frame["error"]["code"] if "error" in frame else frame.get("close") or frame[command]

    def recover(self, channel, position, **body):
        place = {"offset": position["offset"], "epoch": position["epoch"]}
        return self.ask("subscribe", channel=channel, recover=True, **place, **body)

    def push(self):
        return self._pushes.popleft() if self._pushes else self.frame()["push"]


def hostile_commands(inputs, chance):
    """Commands for hostile.py, starting with `connect`. Most are valid in form, so that the connection stays open."""

    def number():
        return inputs.one(0, 1, 299, 2**31, 2**53 - 1, 2**63 - 1, inputs.number)

    def body():
        epoch = inputs.one("", "AAAAAAAAAAAAAAAAAAAAAA.1", "AAAAAAAAAAAAAAAAAAAAAA.4294967295", inputs.text)
        position = {"offset": number(), "epoch": epoch}
        leaf = {"key": inputs.text(), "cmp": inputs.one("gt", "lt", "ct", "nin"), "val": str(inputs.number())}
        optional = {
            **position, "since": position, "recover": True, "limit": inputs.one(-1, number), "reverse": True, "flag": 2,
            "join_leave": True, "tf": inputs.one(leaf, {"op": "or", "nodes": [leaf] * 70}), "method": inputs.topic(),
        }  # fmt: skip
        chosen = {name: value for name, value in optional.items() if inputs.flag()}
        return {"channel": inputs.topic(), "data": inputs.value(), **chosen}

    yield {"id": 1, "connect": {"token": inputs.token(), "subs": {inputs.topic(): body()} if inputs.flag() else {}}}
    methods = ["subscribe", "unsubscribe", "publish", "presence", "presence_stats", "history", "rpc", "sub_refresh"]
    for index in range(chance.choice([3, 10, 50])):
        yield {"id": index + 2, inputs.one(*methods, "send"): body()}
    yield {"id": number(), "refresh": {"token": inputs.token()}}


def as_protobuf(command, chance):
    """Encodes a hostile command without the values that do not fit the schema. Sometimes damages one byte."""

    def fill(message, values):
        for name, value in values.items():
            with contextlib.suppress(AttributeError, TypeError, ValueError):
                if name == "data":
                    message.data = json.dumps(value).encode()
                elif isinstance(value, dict):
                    fill(getattr(message, name), value)
                else:
                    setattr(message, name, value)
        return message

    data = bytearray(sized(fill(Command(), command).SerializeToString()))
    if chance.random() < 0.05:
        data[chance.randrange(min(40, len(data)))] = chance.randrange(256)
    return bytes(data)


def hostile_call(inputs):
    """A method of the server API and its body, for hostile.py."""
    method = inputs.one(
        "publish", "broadcast", "subscribe", "unsubscribe", "disconnect", "refresh", "presence", "presence_stats",
        "history", "history_remove", "channels", "info",
    )  # fmt: skip
    position = {"offset": inputs.number(), "epoch": inputs.text()}
    optional = {
        "since": position, "recover_since": position, "limit": inputs.number(), "reverse": True, "skip_history": True,
        "version": inputs.number(), "expire_at": inputs.number(), "idempotency_key": inputs.text(),
        "tags": {inputs.text(): inputs.text()}, "pattern": inputs.one("*a" * 100, inputs.text),
        "disconnect": {"code": inputs.one(4_000, inputs.number), "reason": inputs.text()},
    }  # fmt: skip
    body = {
        "channel": inputs.topic(), "channels": inputs.many(inputs.topic, 0, 2, 100), "data": inputs.value(),
        "user": inputs.one("eve", "mallory", inputs.text),
        **{name: value for name, value in optional.items() if inputs.often(0.3)},
    }  # fmt: skip
    return (method, body) if inputs.often(0.9) else ("batch", {"commands": [{method: body}] * inputs.one(0, 1, 20)})

"""Generates the input of hostile clients: every method of every endpoint, with extreme, valid and nearly valid values.

All values depend on a seed. The node itself says what can be called: error messages list the methods, GraphQL has a
schema, and REST an OpenAPI description. New methods are therefore tested automatically. The SQL functions are those of
SQLite."""

import hashlib
import hmac
import json
import re
import sqlite3
import time
import urllib.parse

from graphql import (
    build_client_schema, get_introspection_query, is_enum_type, is_input_object_type, is_leaf_type, is_list_type,
    is_non_null_type,
)  # fmt: skip

from cluster import ROOT
from live import connect
from tokens import token

NUMBERS = [
    0, 1, -1, 2, 63, 64, 100, 1_000, 1_001, 10_000, 10_001, 300_000, 2**31 - 1, 2**31, 2**32, 2**53, 2**53 + 1,
    2**63 - 1, 2**63, 2**64 - 1, 2**64, -(2**31), -(2**63), -(2**63) - 1, 10**40, 0.5, -0.0, 1e-300, 1e300, 1.7e308,
]  # fmt: skip
# Numbers and invalid JSON that json.dumps never produces.
RAW = [
    "1e999", "-0", "01", "1.", "+1", "NaN", "tru", '"\x01"', '"\\u12"', "{", "]", "1E+0000000000000000000000000000001",
]  # fmt: skip
TIMES = [
    "0001-01-01T00:00:00Z", "9999-12-31T23:59:59.999Z", "0000-01-01T00:00:00Z", "1970-01-01T00:00:00.000Z",
    "1969-12-31T23:59:59.999Z", "2026-02-30T00:00:00Z", "2026-12-31T23:59:60Z", "2026-01-31T12:00:00+23:59",
    "99999-01-01T00:00:00Z", "-0001-01-01T00:00:00Z", "2026-01-31", "now", "",
]  # fmt: skip
TEXTS = [
    "", " ", "a", "\0", "\n", "\ud800", "\udc00\ud800", "é", "漢字", "\U0001f426", "\u202e", "'", '"', "\\", "%", "%00",
    "null",
]  # fmt: skip
# Swift takes quadratic time to compare combining marks that are in descending order, and to search a run of flags
# backwards. These texts have 60 KB, so they fit into a SQL statement and into an MQTT string.
COSTLY_TEXTS = ["a" + "\u0301" * 15_000 + "\u0316" * 15_000, "\U0001f1e9\U0001f1ea" * 7_500]
STREAMS = [f"hostile/{number}" for number in range(6)]
TABLE, MEMORY = "hostile/table", "hostile/memory"
TOPICS = [*STREAMS, TABLE, MEMORY, "chat/hostile", "streams/hostile"]
FILTERS = [
    "#", "+", "+/#", "hostile/#", "hostile/+", "+/+/+/+/+/+/#", "/".join("+" * 120), "$SYS/#", "$dead/#", "a/#/b",
]  # fmt: skip
ODD_NAMES = [
    "x" * 255, "x" * 256, "/" * 255, "a//b", "/", "$groups", "$schedules", "$dead/hostile/0", "漢" * 85, "a,b",
]  # fmt: skip
# The node rewrites statements, so it must split them into the same tokens as SQLite.
SQL_SEPARATORS = ["", " \0 ", "\v", " \ufeff", "/**/", "/*", "--\n", "--", " _meta.*", ".", "'", '"', "`", "[", " $a(", ";"]
SQL_VALUES = [
    "0", "-1", "1", "100", "1000000", "100000000", "1000000000", "2147483648", "9223372036854775807", "1e300", "9e999",
    "NULL", "'%'", "'%a%a%a%a%a%a%b'", "'*a*a*a*a*b'", "'%1000000000d'", "'%.1000000000f'", "x'00'", "n", "_value",
]  # fmt: skip
# SQL functions that create or search long texts, with their number of arguments. They are called more often than
# others.
SQL_LONG = [
    ("hex", 1), ("zeroblob", 1), ("replace", 3), ("printf", 2), ("instr", 2), ("like", 2), ("glob", 2), ("length", 1),
]  # fmt: skip

# The attributes that each method requires, so that most requests pass the first check. Methods that are not listed get
# a topic.
NEEDED = {
    "auth": ["token"], "list-topic": [], "cluster": [], "metrics": ["follow"], "ping": [], "ack": ["ackId"],
    "reply": ["replyTo", "message"], "get-row": ["topicName", "key"], "set-topic": ["topicName", "retention"],
    "set-topic-permission": ["topicName", "permission"], "set-presence": ["topicName", "state"],
    "request": ["topicName", "message", "timeout"], "publish": ["topicName", "message"],
    "new-message": ["topicName", "message"], "history": ["topicName", "since", "limit"],
    "open-consumer": ["consumer"], "close-consumer": [], "confirm": ["delivery"],
}  # fmt: skip


class Raw(str):
    """Text that is inserted into JSON unchanged."""


def written(value):
    """Encodes a value as JSON. `Raw` parts are inserted unchanged, so the result may be invalid."""
    raws = []

    def marked(each):
        if isinstance(each, Raw):
            raws.append(each)
            return f"<raw {len(raws)}>"
        if isinstance(each, dict):
            return {key: marked(inner) for key, inner in each.items()}
        return [marked(inner) for inner in each] if isinstance(each, list) and len(each) < 100 else each

    text = json.dumps(marked(value))
    for number, raw in enumerate(raws, 1):
        text = text.replace(f'"<raw {number}>"', raw, 1)
    return text


def quoted(text):
    return urllib.parse.quote(text.encode("utf-8", "surrogatepass"), safe="")


class Known:
    """The methods, types and schemas that a node supports."""

    def __init__(self, node, admin=None):
        self.admin = admin
        self.methods = self._words(node, "/live", {"method": "?"}, admin)
        self.rusty_types = self._words(node, "/api/v1/stream", {"type": "?"}, admin)
        self.sqlatte_types = self._words(node, "/ws", {"type": "?"}, admin)
        self.chat_types = self._words(node, "/ws/chat/", {"type": "?"}, admin)
        self.description = node.call("GET", "/openapi.json")[1]
        answer = node.call("POST", "/graphql", {"query": get_introspection_query()}, admin)[1]
        self.schema = build_client_schema(answer["data"])
        # Pairs of name and number of arguments; -1 means any number.
        listed = "SELECT DISTINCT name, narg FROM pragma_function_list WHERE name NOT LIKE '-%'"
        self.functions = sqlite3.connect(":memory:").execute(listed).fetchall()
        source = (ROOT / "Sources/Dialects/DialectTable.swift").read_text()
        self.endpoints = sorted(set(re.findall(r'"(/\w[^"]*)"', source)) - {"/echo"})

    @staticmethod
    def _words(node, path, question, admin):
        """Sends an unknown method, and returns the known ones from the error message."""
        with connect(f"{node.url}{path}" + (f"?token={admin}" if admin else "")) as socket:
            socket.send(json.dumps(question))
            while "?" not in (said := socket.recv()):
                pass
        listed = re.search(r"(?:known \w+ are|it must be) ([\w, -]+)", said)[1]
        return re.findall(r"[\w-]+", listed.replace(" or ", ", "))


class Inputs:
    """Generates random input with `chance`, a random.Random. Given the node's `secret`, it also creates tokens for
    normal users."""

    def __init__(self, known, chance, secret=None):
        # The first bytes that the node sent on the current connection.
        self.greeting = b""
        self.known, self.chance, self.secret = known, chance, secret
        self.attributes = self._attributes()

    def often(self, share):
        return self.chance.random() < share

    def one(self, *choices):
        """Picks one of these values at random. If the value is a function, calls it and returns the result."""
        chosen = self.chance.choice(choices)
        return chosen() if callable(chosen) else chosen

    def many(self, make, *counts):
        return [make() for _ in range(self.chance.choice(counts))]

    # MARK: values

    def number(self):
        return self.chance.choice(NUMBERS) if self.often(0.6) else self.chance.randrange(1, 2_000)

    def text(self):
        if self.often(0.02):
            return self.chance.choice(COSTLY_TEXTS)
        length = 70_000 if self.often(0.02) else self.chance.choice([64, 255, 256, 257, 1_024, 4_096])
        return self.one(*TEXTS, self.chance.choice("xé\U0001f426") * length, str(self.chance.randrange(100)))

    def time(self):
        return self.chance.choice(TIMES)

    def flag(self):
        return self.often(0.5)

    def topic(self):
        return self.chance.choice(TOPICS) if self.often(0.8) else self.one(*ODD_NAMES, *FILTERS, self.text)

    def topics(self):
        """One or more topic names or filters, as text or as a list. Sometimes there are ten thousand."""
        if self.often(0.7):
            return self.topic()
        start, count = self.chance.randrange(1 << 30), 10_000 if self.often(0.05) else self.chance.randrange(120)
        names = [f"hostile/{start + number}/#" for number in range(count)]
        if self.often(0.5):
            names = self.many(self.topic, 0, 1, 2, 100, 101)
        return names if self.often(0.7) else ",".join(names)

    def deep(self):
        depth = self.chance.choice([10, 63, 64, 65, 1_000, 50_000])
        opening, closing = self.chance.choice([("[", "]"), ('{"a":', "}")])
        return Raw(opening * depth + "1" + closing * (depth if self.often(0.7) else depth - 1))

    def large(self):
        """A text near the maximum size of a message."""
        return "x" * self.chance.choice([900_000, 1_048_000, 1_100_000])

    def value(self):
        """Any JSON value."""
        if self.often(0.02):
            return self.one(
                self.deep, self.large, lambda: [self.number()] * 10_000, lambda: Raw(self.chance.choice(RAW))
            )
        row = {"type": "x", "id": self.text(), "attributes": {"n": 1}}
        return self.one(self.number, self.text, self.flag, None, {"n": self.number(), "text": self.text()}, [], {}, row)

    def cursor(self):
        partition = self.one("AAAAAAAAAAAAAAAAAAAAAA.1", "1vONRRWlOvgBof0a5P-Ueg.4294967295", self.text)
        count = self.chance.choice([0, 16_384, 16_385]) if self.often(0.1) else 1
        if count > 1:
            partition = partition[:64]  # Thousands of copies of a long text would take gigabytes.
        return {f"{partition}{number or ''}": self.number() for number in range(count)}

    def since(self):
        return self.one(
            "beginning", "beginning", lambda: {"last": self.number()}, lambda: {"time": self.time()}, self.cursor,
            lambda: {self.topic(): self.cursor()}, self.text, lambda: f"last:{self.number()}", self.time,
        )  # fmt: skip

    def token(self):
        """Most tokens are valid, some have extreme claims, and some expire within milliseconds."""
        if self.secret is None or self.often(0.05):
            return self.one("nonsense", "a.b.c", self.text)
        now, claims = time.time(), {}
        if self.often(0.4):
            claims["exp"] = self.one(now + 0.005, now + 0.3, int(now) + 1, int(now) + 2, 253_402_300_799, self.number)
        if self.often(0.1):
            claims["nbf"] = self.number()
        if self.often(0.1):
            claims["groups"] = self.one([], ["staff"], self.text, lambda: self.many(self.text, 1, 500))
        if self.often(0.1):
            claims["topics"] = {"read": self.many(self.topic, 0, 1, 100), "write": [self.topic()]}
        return token(self.one("eve", "mallory", "mallory", self.text), roles=["user"], **claims)

    # MARK: SQL

    def sql(self):
        """A SQL statement. Some are not allowed, and some have unusual characters between their tokens."""
        statement = self.statement()
        if self.often(0.7):
            return statement
        words = statement.split(" ")
        for _ in range(self.chance.choice([1, 1, 2, 5])):
            index = self.chance.randrange(len(words))
            words[index : index + 2] = [self.chance.choice(SQL_SEPARATORS).join(words[index : index + 2])]
        return " ".join(words)

    def statement(self):
        table = '"' + self.topic().replace('"', "") + '"'
        column = self.chance.choice(["n", "text", "_value", "_key", "_timestamp", "_offset", "a.b.c", "rowid", "*"])
        rest = f"ORDER BY {self.expression(1)} LIMIT {self.number()}"
        endless = "WITH RECURSIVE r(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM r)"
        return self.one(
            lambda: f"SELECT {self.expression(3)}", lambda: f"SELECT {self.expression(3)}",
            lambda: f"SELECT {column} FROM {table} WHERE {self.expression(2)} {rest}",
            f"SELECT count(*) FROM {table} a, {table} b, {table} c, {table} d", f"{endless} SELECT max(i) FROM r",
            f"{endless} SELECT i FROM r", f"SELECT {column}, count(*) OVER (PARTITION BY n) FROM {table}",
            f"SELECT {'(' * 500}1{')' * 500}", "SELECT 1" + ",1" * self.chance.choice([1_999, 2_001]),
            f"SELECT * FROM {table} WHERE _timestamp > '{self.time()}'", f"DELETE FROM {table}",
            f"SELECT {', '.join(self.many(lambda: self.expression(0), 1, 6))} FROM {table}",
            f"SELECT _meta.* , {column} FROM {table}", lambda: f'SELECT "{self.text()}" FROM {table}',
            "SELECT 1" + " UNION SELECT 1" * 600, "PRAGMA table_info(x)", "SELECT 1; SELECT 2", self.text,
        )  # fmt: skip

    def expression(self, depth):
        if depth == 0:
            return self.chance.choice(SQL_VALUES)
        name, count = self.chance.choice(SQL_LONG if self.often(0.6) else self.known.functions)
        count = self.chance.randrange(4) if count < 0 or self.often(0.02) else count
        return f"{name}({', '.join(self.expression(depth - 1) for _ in range(count))})"

    # MARK: attributes of requests

    def _attributes(self):
        """All attributes that any endpoint accepts, each with a function that generates a value."""
        number, text, flag, value, topic = self.number, self.text, self.flag, self.value, self.topic
        return {
            "topicName": self.topics, "topic": topic, "topics": self.topics, "name": topic, "filter": topic,
            "after": topic,
            "consumer": lambda: self.one("a", "b", text), "reset": flag, "expiry": number, "window": number,
            "delivery": lambda: self.one(1, 2, number), "guarantee": lambda: self.one("none", "exactly-once", text),
            "will": lambda: {"topicName": topic(), "message": value(), "delay": number()},
            "since": self.since, "until": self.time, "limit": number, "message": value, "event": text, "key": text,
            "events": lambda: self.many(text, 1, 2, 100, 101), "messageId": text, "message_id": text, "ttl": number,
            "filters": lambda: {self.one("EventType", "n", text): value() for _ in range(self.chance.choice([1, 65]))},
            "ack": lambda: self.one("none", "accepted", "stored", "replicated", flag),
            "readers": lambda: {"users": self.many(text, 0, 1, 256, 257), "groups": ["staff"]},
            "source": lambda: self.one("database", text), "durability": lambda: self.one("disk", "memory", text),
            "kind": lambda: self.one("stream", "table", text), "owner": text, "permission": number,
            "retention": lambda: {self.one("messages", "bytes", "seconds"): number()},
            "presence": flag, "respond": flag, "snapshot": flag, "group": text, "ackTimeout": number, "state": value,
            "typing": flag, "timeout": number, "follow": flag, "done": flag, "streaming": flag, "is_typing": flag,
            "replyTo": lambda: f"{self.chance.randrange(200):x}", "ackId": lambda: f"{self.chance.randrange(200):x}",
            "token": self.token, "session_id": self.token, "sql": self.sql,
            "question": lambda: self.one(self.sql, text),
            "query": self.sql, "params": lambda: self.one([], {}, [1], lambda: [value()], lambda: {"n": value()}),
            "schema": value, "content": text, "status": lambda: self.one("delivered", "read", text),
            "chat_id": lambda: self.one("hostile", "hostile", number, text),
            "queries": lambda: [{"sql": sql} for sql in self.many(self.sql, 1, 5, 101)],
        }  # fmt: skip

    def some(self, *needed):
        """Returns most of the required attributes and a few others. Some values have the wrong type."""
        chosen = [name for name in needed if self.often(0.95)] + [name for name in self.attributes if self.often(0.05)]
        return {name: self.attributes[name]() if self.often(0.95) else self.value() for name in chosen}

    def ident(self):
        return self.chance.randrange(1_000) if self.often(0.9) else self.one(self.number, self.text, self.value)

    # MARK: the endpoints for WebSockets

    def url_parameters(self, endpoint):
        """The query string of a WebSocket endpoint, without the token."""
        if endpoint.startswith("/app/"):
            return f"protocol={7 if self.often(0.9) else self.number()}"
        if endpoint == "/live" and self.flag():
            return f"encoding={self.one('plain', 'base64', 'compact', 'x')}&{self.stream()}"
        if endpoint.endswith("/watch") and self.flag():
            return f"resume_token={quoted(self.one(self.text, lambda: written(self.cursor())))}"[:15_000]
        return ""

    def live(self):
        method = self.chance.choice(self.known.methods)
        if method == "batch":
            inner = {"method": "publish", "attributes": {"topicName": self.topic(), "message": self.number()}}
            attributes = {"messages": [inner] * self.chance.choice([0, 1, 100, 1_000, 1_001])}
        else:
            attributes = self.some(*NEEDED.get(method, ["topicName"]))
            # A request with several names for the topic is refused immediately, so it would not test anything else.
            if "topicName" in attributes:
                attributes = {key: each for key, each in attributes.items() if key not in ("topic", "name")}
        frame = {"method": method, "attributes": attributes}
        return written({"id": self.ident(), **frame} if self.often(0.8) else frame)

    def rusty(self):
        kind = self.chance.choice(self.known.rusty_types)
        needed = {
            "auth": ["token"], "query": ["sql", "params"], "batch": ["queries"], "publish": ["topic", "message"],
            "subscribe": ["topic", "since"],
        }.get(kind, ["topic"])  # fmt: skip
        return written({"type": kind, "id": self.ident(), "payload": self.some(*needed), "timestamp": self.time()})

    def sqlatte(self):
        kind = self.chance.choice(self.known.sqlatte_types)
        if kind == "batch":
            return written({"type": kind, "data": {"messages": [{"type": "ping"}] * self.chance.choice([0, 100, 101])}})
        needed = {"auth": ["session_id"], "query": ["sql"]}.get(kind, ["events"])
        return written({"type": kind, "data": self.some(*needed)})

    def chat(self):
        kinds = [each for each in self.known.chat_types if each != "disconnect" or self.often(0.1)]
        frame = self.some("content", "chat_id", "is_typing", "message_id", "status")
        return written({**frame, "type": self.chance.choice(kinds)})

    def pusher(self):
        """A Pusher event for the development app. Most signatures are valid, so that the input passes the signature
        check."""
        socket_id = b"".join(re.findall(rb"socket_id\D+([\d.]+)", self.greeting)).decode()
        kind = self.chance.choice(["", "private-", "presence-", "cache-", "presence-cache-", "#server-to-user-"])
        name = self.chance.choice("ab") if self.often(0.9) else str(self.text())
        event = self.one(*["pusher:subscribe"] * 4, "pusher:unsubscribe", "pusher:signin", "pusher:ping", "client-x")
        user = written({"id": "a", "user_id": self.number(), "user_info": self.value(), "watchlist": [name, "b"]})
        signed = f"{socket_id}:{':user:' if event == 'pusher:signin' else kind + name}:{user}"
        signature = hmac.new(b"app-secret", signed.encode("utf-8", "replace"), "sha256").hexdigest()
        data = {"channel": kind + name, "auth": f"app-key:{signature}", "channel_data": user, "user_data": user}
        return written({"event": event, "channel": kind + name, "data": data if self.often(0.9) else self.value()})

    def lenses(self):
        limit = self.one("max.size", "max.query.time", "max.idle.time")
        before = f"SET {limit} = {self.number()}{self.one('', 'k', 'ms')}; " if self.often(0.3) else ""
        return written({"sql": before + self.sql(), "live": self.flag(), "stats": self.number()})

    def graphql_message(self):
        kind = self.chance.choice(["subscribe"] * 12 + ["ping", "pong", "complete"])
        kind = "connection_init" if self.often(0.01) else kind
        message = {"type": kind, "id": str(self.chance.randrange(1_000)) if self.often(0.98) else self.text()}
        return written({**message, "payload": self.graphql()} if kind == "subscribe" else message)

    # MARK: GraphQL

    def graphql(self):
        """A GraphQL operation with fields of one root type. Arguments mostly have the right type."""
        schema = self.known.schema
        roots = {"query": schema.query_type, "mutation": schema.mutation_type, "subscription": schema.subscription_type}
        kind = self.chance.choice(list(roots))
        count = 1 if kind == "subscription" or self.often(0.8) else self.chance.choice([2, 20, 300])
        drawn = [self.chance.choice(sorted(roots[kind].fields.items())) for _ in range(count)]
        fields = " ".join(f"f{number}: {self.field(*each)}" for number, each in enumerate(drawn))
        if self.often(0.02):
            fields = "{ a " * self.chance.choice([19, 64, 65, 5_000])
        return {"query": f"{kind} {{ {fields} }}", "variables": self.one(None, {}, lambda: {"a": self.value()})}

    def field(self, name, field, depth=0):
        arguments = [
            f"{key}: {self.argument(key, each.type)}"
            for key, each in sorted(field.args.items())
            if is_non_null_type(each.type) or self.often(0.4)
        ]
        text, kind = name + (f"({', '.join(arguments)})" if arguments else ""), field.type
        while is_non_null_type(kind) or is_list_type(kind):
            kind = kind.of_type
        if is_leaf_type(kind):
            return text
        inner = [self.field(*each, depth + 1) for each in sorted(kind.fields.items()) if depth < 4 and self.often(0.6)]
        return f"{text} {{ __typename {' '.join(inner)} }}"

    def argument(self, name, kind):
        if is_non_null_type(kind):
            return self.argument(name, kind.of_type)
        if is_enum_type(kind):
            return self.chance.choice([*sorted(kind.values), "NOWHERE"])
        if is_input_object_type(kind):
            members = (f"{key}: {self.argument(key, each.type)}" for key, each in kind.fields.items())
            return "{" + ", ".join(members) + "}"
        value = self.attributes.get(name, self.value)()
        # GraphQL writes the keys of objects without quotes, so a string is used in place of objects.
        return json.dumps(self.text() if isinstance(value, (dict, list, Raw)) else value)

    # MARK: HTTP

    def request(self):
        """A random request from the node's OpenAPI description. Returns method, target, headers and body."""
        path, operations = self.chance.choice(sorted(self.known.description["paths"].items()))
        method = self.chance.choice([each for each in operations if each != "parameters"])
        operation, query, headers, body = operations[method], [], {}, b""
        for parameter in operations.get("parameters", []) + operation.get("parameters", []):
            name, place = parameter["name"], parameter["in"]
            if (path, name) == ("/api/v1/cluster/drain", "force"):
                continue  # a forced drain would disconnect the well-behaved clients
            value = self.attributes.get({"table": "topic"}.get(name, name), self.text)()
            value = quoted(value if isinstance(value, str) else written(value))
            if place == "path":
                path = path.replace(f"{{{name}}}", value)
            elif self.often(0.6) and place == "query":
                query.append(f"{name}={value}")
            elif place == "header":
                headers[name] = value[:1_000]
        if "requestBody" in operation:
            (content,) = operation["requestBody"]["content"].values()
            body = written(self.by_schema(content["schema"])).encode()
        return method.upper(), f"{path}?{'&'.join(query)}"[:15_000], headers, body

    def graphql_request(self):
        """Like `request`, for GraphQL over HTTP."""
        operation = self.graphql()
        if self.often(0.8):
            return "POST", "/graphql", {}, written(operation).encode()
        query = f"query={quoted(operation['query'])}&variables={quoted(written(operation['variables']))}"
        return "GET", f"/graphql?{query}"[:15_000], {}, b""

    def pusher_request(self):
        """Like `request`, for Pusher's HTTP API. The signature is valid."""

        def channel():
            return self.one("", "private-", "presence-", "cache-") + self.one("a", "a", "b", self.text)[:300]

        def event():
            target = {"channel": channel()} if self.often(0.7) else {"channels": self.many(channel, 0, 2, 100, 101)}
            extra = self.one({}, {}, {"info": info}, {"socket_id": f"{self.number()}.{self.number()}"})
            return {"name": self.text(), "data": self.one(self.text, self.value), **target, **extra}

        info = self.one("user_count", "subscription_count", "cache", "cache," * 100)
        route, content = self.one(
            lambda: ("events", event()), lambda: ("batch_events", {"batch": self.many(event, 0, 1, 10, 11)}),
            (f"users/{quoted(channel())}/terminate_connections", {}), ("channels", None),
            (f"channels/{quoted(channel())}", None), (f"channels/{quoted(channel())}/users", None),
        )  # fmt: skip
        method, body = ("GET", b"") if content is None else ("POST", written(content).encode())
        query = f"auth_key=app-key&auth_timestamp={int(time.time()) if self.often(0.9) else self.number()}"
        query += f"&auth_version=1.0&body_md5={hashlib.md5(body).hexdigest()}"
        query += self.one("", "&filter_by_prefix=presence-") + self.one("", f"&info={info}")
        signature = hmac.new(b"app-secret", f"{method}\n/apps/1/{route}\n{query}".encode(), "sha256").hexdigest()
        return method, f"/apps/1/{route}?{query}&auth_signature={signature}", {}, body

    def by_schema(self, schema, name=""):
        """A value that matches a schema of the OpenAPI description, or nearly does."""
        if "$ref" in schema:
            name = schema["$ref"].split("/")[-1]
            return self.by_schema(self.known.description["components"]["schemas"][name], name)
        if self.often(0.03):
            return self.value()
        if "properties" in schema:
            required = schema.get("required", [])
            chosen = [key for key in schema["properties"] if self.often(0.97 if key in required else 0.3)]
            return {key: self.by_schema(schema["properties"][key], key) for key in chosen}
        return self.chance.choice(schema["enum"]) if "enum" in schema else self.attributes.get(name, self.value)()

    def stream(self):
        """The query string for `/events` and `/live`."""
        topics, since = self.topics(), self.since()
        topics = topics if isinstance(topics, str) else ",".join(topics[:300])
        pairs = {"topics": topics, "since": since if isinstance(since, str) else written(since)}
        return "&".join(f"{name}={quoted(value)}" for name, value in pairs.items() if self.often(0.7))[:15_000]

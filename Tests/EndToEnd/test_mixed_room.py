"""One room in which clients of six protocols talk to each other on three nodes, while the nodes are killed in turn."""

import json
import queue
from contextlib import ExitStack

import paho.mqtt.client as paho

import centrifugo
import pusher_clients
from cluster import LIMIT, eventually
from events import Events
from live import Live, connect

# Pusher clients may publish only to private channels.
ROOM = "private-room"


# Each member class has three methods: `join` connects to a node and resumes if the protocol allows it, `say` sends a
# text, and `hear` returns the next text.


class LiveMember:
    client = None

    def join(self, node, stack):
        since = self.client and self.client.cursor[ROOM]
        self.client = Live(node)
        stack.callback(self.client.close)
        self.client.subscribe(ROOM, since=since)

    def say(self, text):
        self.client.replicate(ROOM, {"text": text})

    def hear(self):
        return self.client.event()["data"]["text"]


class EventStreamMember:
    stream = None

    def join(self, node, stack):
        headers = self.stream and {"Last-Event-ID": self.stream.last_id}
        self.node, self.stream = node, Events(node.front, f"?topics={ROOM}", headers)
        stack.callback(self.stream.close)
        if not headers:
            self.stream.await_start()

    def say(self, text):
        assert self.node.call("POST", f"/api/v1/topics/{ROOM}/messages", {"message": {"text": text}})[0] < 300

    def hear(self):
        return self.stream.message()["text"]


class GraphQLMember:
    def __init__(self):
        self.cursor = {}

    def join(self, node, stack):
        self.socket = stack.enter_context(
            connect(f"{node.url}/graphql/ws", subprotocols=["graphql-transport-ws"], max_queue=None)
        )
        self.socket.send('{"type": "connection_init"}')
        self.socket.recv(LIMIT)
        query = 'subscription ($v: JSON) { messages(topic: "%s", since: $v) { data partition offset } }'
        self.run("room", query, self.cursor)

    def run(self, name, query, value):
        payload = {"query": query % ROOM, "variables": {"v": value or "beginning"}}
        self.socket.send(json.dumps({"type": "subscribe", "id": name, "payload": payload}))

    def say(self, text):
        self.run(text, 'mutation ($v: JSON!) { publish(topic: "%s", message: $v) { id } }', {"text": text})

    def hear(self):
        while (frame := json.loads(self.socket.recv(LIMIT))).get("id") != "room":
            pass
        message = frame["payload"]["data"]["messages"]
        self.cursor[message["partition"]] = message["offset"]
        return message["data"]["text"]


class MQTTMember:
    def __init__(self):
        self.messages, self.client = queue.Queue(), None

    def join(self, node, stack):
        is_first, answers = self.client is None, queue.Queue()
        self.client = paho.Client(paho.CallbackAPIVersion.VERSION2, "member", False, reconnect_on_failure=False)
        self.client.on_message = lambda _, __, message: self.messages.put(message.payload)
        self.client.on_connect = self.client.on_subscribe = lambda *arguments: answers.put(arguments[3])
        host, port = node.front.split(":")
        stack.callback(self.client.disconnect)

        def is_accepted():
            self.client.loop_stop()
            self.client.connect(host, int(port), keepalive=0)
            self.client.loop_start()
            return not answers.get(timeout=LIMIT).is_failure

        eventually("the node accepts the session", is_accepted)
        if is_first:
            self.client.subscribe(ROOM, qos=1)
            answers.get(timeout=LIMIT)

    def say(self, text):
        self.client.publish(ROOM, json.dumps({"text": text}), qos=1)

    def hear(self):
        return json.loads(self.messages.get(timeout=LIMIT))["text"]


class CentrifugoMember:
    position = None

    def join(self, node, stack):
        self.client = centrifugo.Raw(node)
        stack.callback(self.client.socket.close)
        self.client.ask("connect")
        if self.position:
            self.position = self.client.recover(ROOM, self.position)
            assert self.position["recovered"]
        else:
            self.position = self.client.ask("subscribe", channel=ROOM, recoverable=True)

    def say(self, text):
        assert self.client.ask("publish", channel=ROOM, data={"text": text}) == {}

    def hear(self):
        missed = self.position.get("publications")
        publication = missed.pop(0) if missed else self.client.push()["pub"]
        self.position["offset"] = publication["offset"]
        return publication["data"]["text"]


class PusherMember:
    def join(self, node, stack):
        self.client = pusher_clients.Socket(stack, node, "app")
        self.client.subscribe(ROOM)

    def say(self, text):
        self.client.send("client-say", {"text": text}, channel=ROOM)

    def hear(self):
        data = self.client.frame()["data"]
        return (json.loads(data) if isinstance(data, str) else data)["text"]


def test_six_protocols_share_a_room_and_resume_on_other_nodes(fresh_three, connect_client):
    cluster, pusher = fresh_three, PusherMember()
    connect_client(cluster[0]).create(ROOM)
    cluster.await_equal_vectors()
    members = [LiveMember(), EventStreamMember(), GraphQLMember(), MQTTMember(), CentrifugoMember(), pusher]
    nodes = {member: cluster[index % 3] for index, member in enumerate(members)}
    awaited = {member: set() for member in members}

    def talk(present, subject):
        for speaker in present:
            text = f"{type(speaker).__name__}: {subject}"
            speaker.say(text)
            for listener in members:
                # Pusher's protocol cannot resume, and does not echo a client's own events.
                if listener is not pusher or (pusher in present and speaker is not pusher):
                    awaited[listener].add(text)
        for listener in present:
            while awaited[listener]:
                awaited[listener].discard(listener.hear())

    with ExitStack() as stack:
        for member in members:
            member.join(nodes[member], stack)
        talk(members, "hello")
        for index, victim in enumerate(cluster.nodes):
            victim.kill()
            talk([member for member in members if nodes[member] is not victim], f"{victim.name} is dead")
            for member in members:
                if nodes[member] is victim:
                    nodes[member] = cluster[(index + 2) % 3]
                    member.join(nodes[member], stack)
            talk(members, f"back from {victim.name}")
            victim.start()
            cluster.await_members(3)
            cluster.await_equal_vectors()

"""For each protocol, a function that connects a client, subscribes it to one topic, and returns its socket."""

import json

import centrifugo
import mqtt
from wire import Wire, masked

TOPIC = "room"
CENTRIFUGO = {
    "client": {"token": {"hmac_secret_key": centrifugo.SECRET}, "ping_interval": "1h"},
    "channel": {"without_namespace": centrifugo.OPEN},
}


def _subscribed(node, path, confirmation, *frames):
    """Sends the frames, and waits for a message that contains the text `confirmation`."""
    wire = Wire(node, path)
    wire.socket.sendall(b"".join(masked(0x81, json.dumps(frame).encode()) for frame in frames))
    while not any(confirmation in message for message in wire.receive()):
        pass
    return wire.socket


def _mqtt(node, number):
    client = mqtt.Client(node, f"sensor-{number:08}", version=4, keep_alive=600)
    assert client.subscribe(TOPIC) == 0
    return client.socket


def _mqtt_over_websocket(node, number):
    socket, packets = Wire(node, "/mqtt", subprotocol="mqtt").socket, mqtt.Packets(version=4)
    connack, suback = bytes([0x20, 2, 0, 0]), bytes([0x90, 3, 0, 1, 0])
    connect = packets.connect(f"sensor-{number:08}", keep_alive=600)
    for request, answer in (connect, connack), (packets.subscribe(TOPIC), suback):
        socket.sendall(masked(0x82, request))
        # A ping of the node can arrive before the answer.
        received = b""
        while answer not in received:
            assert (more := socket.recv(4096)), received
            received += more
    return socket


def _pusher(node, _):
    subscribe = {"event": "pusher:subscribe", "data": {"channel": TOPIC}}
    return _subscribed(node, "/app/app-key?protocol=7", "subscription_succeeded", subscribe)


def _centrifugo(node, number):
    connect = {"id": 1, "connect": {"token": centrifugo.signed(f"user-{number}")}}
    subscribe = {"id": 2, "subscribe": {"channel": TOPIC}}
    return _subscribed(node, "/connection/websocket", '"subscribe"', connect, subscribe)


def _sqlatte(node, _):
    return _subscribed(node, "/ws", '"subscribed"', {"type": "subscribe", "data": {"events": ["new-message"]}})


def _rustydb(node, _):
    return _subscribed(node, "/api/v1/stream", '"subscri', {"type": "subscribe", "payload": {"topics": [TOPIC]}})


CLIENTS = {
    "MQTT": _mqtt,
    "MQTT-WebSocket": _mqtt_over_websocket,
    "Pusher": _pusher,
    "Centrifugo": _centrifugo,
    "SQLatte": _sqlatte,
    "RustyDB": _rustydb,
}

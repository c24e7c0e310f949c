"""A Pusher client that shows every frame, and a receiver of webhooks. Pusher's own library makes all signatures."""

import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pusher
import pytest
from pusher.signature import sign
from websockets.exceptions import ConnectionClosed

from cluster import LIMIT, eventually, free_port
from live import connect

SUCCEEDED = "pusher_internal:subscription_succeeded"
# The ids of the test apps. "app" is the development app.
IDS = {"app": "1", "shop": "2", "blog": "3", "shared": "4", "own": "5"}


def server(node, app="shop", **options):
    """The application's server. The key and the secret of a test app are derived from its name."""
    host, port = node.front.split(":")
    credentials = {"app_id": IDS[app], "key": f"{app}-key", "secret": f"{app}-secret", **options}
    return pusher.Pusher(host=host, port=int(port), ssl=False, timeout=LIMIT, **credentials)


class Socket:
    """A connection that sends the same frames as pusher-js."""

    def __init__(self, stack, node, app="shop", **options):
        self.app, self.server = app, server(node, app)
        url = f"{node.url}/app/{app}-key?protocol=7&client=js&version=8.4.0&flash=false"
        self.socket = stack.enter_context(connect(url, max_queue=None, **options))
        self.id = self.expect("pusher:connection_established")["socket_id"]

    def send(self, event, data, **fields):
        self.socket.send(json.dumps({"event": event, "data": data, **fields}))

    def frame(self):
        return json.loads(self.socket.recv(LIMIT))

    def expect(self, event):
        """Returns the data of the next frame, which must be this event. Pusher sends the data as a JSON string inside
        the JSON frame, except in errors."""
        frame = self.frame()
        assert frame["event"] == event, frame
        return frame["data"] if event.endswith("error") else json.loads(frame.get("data", "null"))

    def ask_for(self, channel, member=None):
        is_signed = channel.startswith(("private-", "presence-"))
        auth = self.server.authenticate(channel, self.id, member) if is_signed else {"auth": ""}
        self.send("pusher:subscribe", {"channel": channel, **auth})

    def subscribe(self, channel, member=None):
        self.ask_for(channel, member)
        return self.expect(SUCCEEDED)

    def subscribe_to_all(self, channels):
        for channel in channels:
            self.ask_for(channel)
        for _ in channels:
            self.expect(SUCCEEDED)

    def ask_to_sign_in(self, **user):
        text = json.dumps(user)
        signature = sign(f"{self.app}-secret", f"{self.id}::user::{text}")
        self.send("pusher:signin", {"auth": f"{self.app}-key:{signature}", "user_data": text})

    def sign_in(self, **user):
        self.ask_to_sign_in(**user)
        assert json.loads(self.expect("pusher:signin_success")["user_data"]) == user

    def ping(self):
        self.send("pusher:ping", {})
        self.expect("pusher:pong")


def closing_code(socket):
    """Reads the last error and the close frame, and returns their common code."""
    error = json.loads(socket.recv(LIMIT))
    with pytest.raises(ConnectionClosed) as closed:
        socket.recv(LIMIT)
    assert (error["event"], error["data"]["code"]) == ("pusher:error", closed.value.rcvd.code)
    return closed.value.rcvd.code


class Receiver(ThreadingHTTPServer):
    """Receives the webhooks of an app. Answers with `status`. `pair` is a certificate and its key, for HTTPS."""

    def __init__(self, app, pair=None):
        super().__init__(("127.0.0.1", free_port()), _Handler)
        self.validator = pusher.Pusher(app_id=IDS[app], key=f"{app}-key", secret=f"{app}-secret")
        self.status, self.requests = 200, []
        self.url = f"{'https://localhost' if pair else 'http://127.0.0.1'}:{self.server_port}/hooks?from=roost"
        if pair:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*pair)
            self.socket = context.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def events(self, channel, status=200):
        bodies = [body for answer, _, body in self.requests if answer == status]
        return [event for body in bodies for event in body["events"] if event["channel"] == channel]

    def until(self, channel, name, status=200):
        """Waits for an event. Returns all events of the channel as text."""
        eventually(name, lambda: any(event["name"] == name for event in self.events(channel, status)))
        return [f"{event['name']} {event.get('user_id', '')}".strip() for event in self.events(channel, status)]


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        text = self.rfile.read(int(self.headers["Content-Length"])).decode()
        key, signature = self.headers["X-Pusher-Key"], self.headers["X-Pusher-Signature"]
        status = self.server.status if self.path == "/hooks?from=roost" else 404
        body = self.server.validator.validate_webhook(key, signature, text)
        self.server.requests.append((status, self.headers["Idempotency-Key"], body))
        self.send_response(status)
        self.end_headers()

    def log_message(self, *_):
        pass

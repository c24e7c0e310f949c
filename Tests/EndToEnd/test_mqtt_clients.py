"""Tests MQTT with clients that others wrote: paho-mqtt, aiomqtt, gmqtt, mosquitto's tools and MQTT.js."""

import asyncio
import os
import queue
import shutil
import subprocess
from pathlib import Path

import aiomqtt
import gmqtt
import paho.mqtt.client as paho
import pytest

from certificates import Authority, needs_openssl
from cluster import LIMIT, Cluster, free_port
from crowd import address

pytestmark = needs_openssl
HOST = "127.0.0.1"
NODE_MODULES = Path("/usr/share/nodejs")


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    """A node with the `ports` of all transports, and the `authority` of its certificate."""
    authority = Authority(tmp_path_factory.mktemp("mqtt"), "authority")
    certificate, key = authority.issue("node", "node")
    ports = {"tcp": free_port(), "tls": free_port()}
    with Cluster(
        1, "--mqtt-listen", f"{HOST}:{ports['tcp']}", "--mqtt-tls-listen", f"{HOST}:{ports['tls']}",
        "--tls-certificate-file", str(certificate), "--tls-key-file", str(key),
    ) as cluster:  # fmt: skip
        cluster[0].ports, cluster[0].authority = {**ports, "websockets": address(cluster[0])[1]}, authority
        yield cluster[0]


def run(*command, **options):
    return subprocess.run(command, capture_output=True, text=True, timeout=LIMIT, check=True, **options).stdout


@pytest.mark.parametrize("transport", ["tcp", "tls", "websockets"])
@pytest.mark.parametrize("version", [paho.MQTTv31, paho.MQTTv311, paho.MQTTv5])
def test_paho_uses_every_qos_version_and_transport(broker, topic, transport, version):
    client = paho.Client(paho.CallbackAPIVersion.VERSION2, protocol=version, transport=transport.replace("tls", "tcp"))
    if transport == "tls":
        client.tls_set_context(broker.authority.context())
    messages = queue.Queue()
    client.on_message = lambda _client, _data, message: messages.put((message.payload, message.qos))
    client.connect(HOST, broker.ports[transport], keepalive=LIMIT)
    client.loop_start()
    for qos in range(3):
        client.subscribe(f"{topic}/{qos}", qos)
        client.publish(f"{topic}/{qos}", b"\xff" * 20_000, qos)
        assert messages.get(timeout=LIMIT) == (b"\xff" * 20_000, qos)
    client.disconnect()
    client.loop_stop()


def test_aiomqtt_receives_what_it_missed(broker, topic):
    def connect(**options):
        return aiomqtt.Client(HOST, broker.ports["tcp"], timeout=LIMIT, **options)

    async def talk():
        async with connect(identifier=topic, clean_session=False) as client:
            await client.subscribe(topic + "/+", qos=2)
        async with connect() as client:
            await client.publish(topic + "/a", "missed", qos=2)
        async with connect(identifier=topic, clean_session=False) as client:
            return (await anext(client.messages)).payload

    assert asyncio.run(asyncio.wait_for(talk(), LIMIT)) == b"missed"


def test_gmqtt_receives_properties_in_a_shared_subscription(broker, topic):
    async def talk():
        client, messages = gmqtt.Client(topic), asyncio.Queue()
        client.on_message = lambda _client, _topic, _payload, _qos, properties: messages.put_nowait(properties) or 0
        await client.connect(HOST, broker.ports["tcp"])
        client.subscribe(f"$share/workers/{topic}", qos=1, subscription_identifier=7)
        client.publish(topic, "job", qos=1, response_topic="back", user_property=("a", "b"))
        properties = await messages.get()
        await client.disconnect()
        return [properties[name] for name in ("subscription_identifier", "response_topic", "user_property")]

    assert asyncio.run(asyncio.wait_for(talk(), LIMIT)) == [[7], ["back"], [("a", "b")]]


@pytest.mark.skipif(not shutil.which("mosquitto_pub"), reason="mosquitto-clients is not installed")
@pytest.mark.parametrize("version", ["31", "311", "5"])
def test_mosquitto_sub_receives_what_mosquitto_pub_retained(broker, topic, version):
    flags = ["-h", HOST, "-p", str(broker.ports["tcp"]), "-V", version, "-t", topic, "-q", "2"]
    run("mosquitto_pub", *flags, "-r", "-m", "21.5 °C")
    assert run("mosquitto_sub", *flags, "-C", "1", "-F", "%q %r %p") == "2 1 21.5 °C\n"


@pytest.mark.skipif(not (NODE_MODULES / "mqtt").exists(), reason="node-mqtt is not installed")
def test_mqtt_js_receives_a_will_over_websocket(broker, topic):
    script = """
        const [tcp, ws, topic] = process.argv.slice(1), mqtt = require("mqtt");
        const reader = mqtt.connect(ws, { protocolVersion: 5 });
        reader.on("message", (_, payload) => { console.log(`${payload}`); process.exit(); });
        reader.subscribe(topic, { qos: 1 }, () => {
            const doomed = mqtt.connect(tcp, { will: { topic, payload: "gone" }, reconnectPeriod: 0 });
            doomed.on("connect", () => doomed.stream.destroy());
        });
    """
    urls = [f"mqtt://{HOST}:{broker.ports['tcp']}", f"{broker.url}/mqtt"]
    assert run("node", "-e", script, *urls, topic, env={**os.environ, "NODE_PATH": str(NODE_MODULES)}) == "gone\n"

"""A request of one megabyte must not take dozens of megabytes while the node decodes it."""

from pathlib import Path
from urllib.request import Request, urlopen

import pytest
from centrifuge.protocol.client_pb2 import Command
from websockets.exceptions import ConnectionClosed

from bystanders import MEBIBYTE, memory
from cluster import LIMIT, Cluster
from live import connect
from mqtt import sized


def peak_growth(node, exchange, count):
    """How much memory `exchange(count)` needs at its peak. A small exchange loads the program's code first."""
    exchange(2)
    Path(f"/proc/{node.process.pid}/clear_refs").write_text("5")  # resets VmHWM
    before = memory(node, "VmHWM")
    exchange(count)
    return memory(node, "VmHWM") - before


@pytest.mark.parametrize("method, attribute", [("subscribe", "since"), ("publish", "readers")])
def test_an_object_with_many_members(method, attribute):
    request = '{"id":1,"method":"%s","attributes":{"topicName":"t","message":1,"%s":{%s}}}'
    with Cluster(1) as cluster, connect(f"{cluster[0].url}/live", compression=None) as socket:
        socket.recv(LIMIT)

        def exchange(count):
            socket.send(request % (method, attribute, ",".join(['"":0'] * count)))
            assert "INVALID_MESSAGE" in socket.recv(LIMIT)

        assert peak_growth(cluster[0], exchange, 205_000) < 24 * MEBIBYTE


def test_a_centrifugo_filter_with_many_unknown_fields():
    path = "/connection/websocket?format=protobuf"
    with Cluster(1) as cluster, connect(cluster[0].url + path, compression=None) as socket:
        socket.send(sized(Command(id=1, connect={}).SerializeToString()))
        socket.recv(LIMIT)

        def exchange(count):
            # The tags mean: 0x2A subscribe, 0x6A its filter, 0x32 a child node, 0x78 an unknown number.
            nodes = (b"\x32" + sized(b"\x78\x00" * 8_000)) * count
            socket.send(sized(b"\x08\x02\x2a" + sized(b"\x0a\x01t\x6a" + sized(nodes))))
            assert b'"cmp" must be' in socket.recv(LIMIT)

        assert peak_growth(cluster[0], exchange, 63) < 14 * MEBIBYTE


def test_a_centrifugo_frame_with_many_channels():
    # The tags mean: 0x22 connect, 0x1A one of its channels.
    command = sized(b"\x08\x02\x22" + sized(b"\x1a\x00" * 9_999))
    with Cluster(1) as cluster:

        def exchange(count):
            with connect(cluster[0].url + "/connection/websocket?format=protobuf", compression=None) as socket:
                socket.send(sized(Command(id=1, connect={}).SerializeToString()))
                socket.recv(LIMIT)
                socket.send(command * count)
                with pytest.raises(ConnectionClosed):
                    while True:
                        socket.recv(LIMIT)

        assert peak_growth(cluster[0], exchange, 48) < 20 * MEBIBYTE


def test_a_graphql_request_with_many_unused_variables():
    with Cluster(1) as cluster:

        def exchange(count):
            variables = ",".join(f'"{number:x}":0' for number in range(count))
            body = '{"query":"{ __typename }","variables":{%s}}' % variables
            _, answer = cluster[0].call("POST", "/graphql", body.encode())
            assert ("at most 10000 members" in str(answer)) == (count > 10_000), answer

        assert peak_growth(cluster[0], exchange, 105_000) < 12 * MEBIBYTE
        exchange(10_000)


def test_a_long_list_of_schedules():
    # JSON needs six bytes for each of these characters.
    schedule = {"name": "a", "cron": "@yearly", "query": {"sql": "SELECT '%s'" % ("\x01" * 15_000)}}
    with Cluster(1) as cluster:
        for _ in range(300):
            assert cluster[0].call("POST", "/api/v1/schedules", schedule)[0] == 201

        def exchange(count):
            if count > 2:
                assert len(cluster[0].get("/api/v1/schedules")["data"]["schedules"]) == count

        assert peak_growth(cluster[0], exchange, 300) < 16 * MEBIBYTE
        with urlopen(Request(f"http://{cluster[0].front}/api/v1/schedules", method="HEAD"), timeout=LIMIT) as head:
            assert int(head.headers["Content-Length"]) > 300 * 6 * 15_000

"""A node can require that tokens name its audience and its issuer."""

import json
import subprocess

import pytest

import centrifugo
import mqtt
from cluster import BINARY, LIMIT, Cluster
from crowd import connection, upgrade
from tokens import PASSWORD, auth_flags, login_flags, token

SETTINGS = "token-audience: roost\ntoken-issuer: login\n"
RIGHT = {"aud": "roost", "iss": "login"}


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("parties")


@pytest.fixture(scope="module")
def strict(folder):
    login_flags(folder, "ann")
    flags = [*auth_flags(folder, SETTINGS), "--users-file", str(folder / "users")]
    with Cluster(1, *flags, token=token("root", ["admin"], **RIGHT)) as cluster:
        yield cluster[0]


def rest_accepts(node, secret):
    return node.call("GET", "/api/v1/topics", token=secret)[0] == 200


def upgrade_succeeds(node, path, *lines):
    with connection(node) as wire, wire.makefile("rb") as stream:
        wire.sendall(upgrade(node, path, *lines))
        return stream.readline().split()[1] == b"101"


def mqtt_accepts(node, secret):
    client = mqtt.Client(node, user="ann", password=secret)
    client.socket.close()
    return client.code == 0


def centrifugo_accepts(node, secret):
    client = centrifugo.Raw(node)
    answer = client.ask("connect", token=secret)
    client.socket.close()
    return isinstance(answer, dict)


@pytest.mark.parametrize(
    ("claims", "is_valid"),
    [
        (RIGHT, True), ({**RIGHT, "aud": ["shop", "roost"]}, True), ({}, False), ({"aud": "roost"}, False),
        ({"iss": "login"}, False), ({**RIGHT, "aud": "shop"}, False), ({**RIGHT, "aud": []}, False),
        ({**RIGHT, "iss": "other"}, False), ({**RIGHT, "iss": ["login"]}, False),
    ],
    ids=json.dumps,
)  # fmt: skip
def test_every_protocol_checks_audience_and_issuer(strict, claims, is_valid):
    secret = token("ann", ["user"], **claims)
    for accepts in (rest_accepts, mqtt_accepts, centrifugo_accepts):
        assert accepts(strict, secret) == is_valid, accepts.__name__
    assert upgrade_succeeds(strict, f"/live?token={secret}") == is_valid


def test_the_tokens_of_logins_and_of_the_command_line_are_valid(strict, folder):
    login = strict.call("POST", "/api/v1/auth/login", {"username": "ann", "password": PASSWORD})[1]["data"]["token"]
    renewed = strict.call("POST", "/api/v1/auth/refresh", token=login)[1]["data"]["token"]
    command = [BINARY, "token", "--sub", "ann", *auth_flags(folder, SETTINGS)]
    printed = subprocess.check_output(command, text=True, timeout=LIMIT).strip()
    assert all(rest_accepts(strict, each) for each in (login, renewed, printed))


def test_audiences_separate_the_tokens_of_centrifugo_from_those_of_roost(tmp_path):
    flags = [*auth_flags(tmp_path, SETTINGS), *centrifugo.flags(tmp_path, {"client": {"token": {"audience": "app"}}})]
    with Cluster(1, *flags, token=token("root", ["admin"], **RIGHT)) as (node,):
        own, foreign = token("ann", ["user"], **RIGHT), token("ann", ["user"], aud="app", iss="login")
        assert rest_accepts(node, own) and not rest_accepts(node, foreign)
        assert centrifugo_accepts(node, foreign) and not centrifugo_accepts(node, own)
        assert not centrifugo_accepts(node, token("ann", ["user"], aud="app", iss="other"))

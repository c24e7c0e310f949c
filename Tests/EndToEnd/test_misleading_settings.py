"""Tests settings that seem to control access, but would do something else if a node took them literally."""

import pytest

import centrifugo
from cluster import Cluster
from tokens import auth_flags, token

ADMIN = token("root", ["admin"])


@pytest.mark.parametrize(
    "settings, advice",
    [
        ('roles: {archive: {read: ["$centrifugo/#"]}}', "for all restricted channels"),
        ('roles: {archive: {read: ["$centrifugo/+"]}}', "for all restricted channels"),
        ('roles: {archive: {read: ["$centrifugo/chat/#"]}}', "for all restricted channels"),
        ('topics: {"inbox/{sub}": {permission: owner}}', "works only in roles"),
        ("pusher: {1: {key: k, secret: null}}", "secret is null"),
        ("pusher: {1: {key: k, secret: ~}}", "secret is null"),
        ("origins: [null]", "origins is null"),
    ],
)
def test_the_node_refuses_to_start(tmp_path, settings, advice):
    with pytest.raises(Exception, match=advice), Cluster(1, *auth_flags(tmp_path, settings + "\n"), token=ADMIN):
        pass


@pytest.mark.parametrize("value, key, status", [("~", "~", 401), ("NULL", "NULL", 401), ('"~"', "~", 200)])
def test_a_null_in_the_centrifugo_file_is_not_an_api_key(tmp_path, value, key, status):
    flags = centrifugo.flags(tmp_path)
    (tmp_path / "centrifugo.json").write_text(f"http_api:\n  key: {value}\n")
    with Cluster(1, *flags, *auth_flags(tmp_path), token=ADMIN) as (node,):
        assert node.call("POST", f"/api/info?api_key={key}", {})[0] == status

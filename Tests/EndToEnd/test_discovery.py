"""Nodes find each other by a DNS name, and log a clear reason if they cannot connect."""

import secrets
import shutil
import subprocess

import pytest

from cluster import Cluster, Node, alive, eventually, free_port


def may_mount():
    """Whether this machine allows mount namespaces, which give a process its own /etc/hosts."""
    probe = ["unshare", "--mount", "mount", "--bind", "/etc/hostname", "/etc/hosts"]
    return shutil.which("unshare") is not None and subprocess.run(probe, capture_output=True).returncode == 0


class NamedNode(Node):
    """A node that finds the others by one name. Its own hosts file resolves the name."""

    def __init__(self, name, folder, host, ports, hosts, *flags):
        super().__init__(name, folder, *flags, "--join", f"roost.test:{ports[1]}")
        self.front, self.gossip, self.bus = (f"{host}:{port}" for port in ports)
        self.hosts = hosts

    def command(self):
        mount = f"mount --bind {self.hosts} /etc/hosts && exec \"$@\""
        return ["unshare", "--mount", "sh", "-c", mount, "sh", *super().command()]


@pytest.mark.skipif(not may_mount(), reason="needs mount namespaces, for a separate hosts file")
def test_nodes_find_each_other_by_one_dns_name(tmp_path):
    hosts, key = tmp_path / "hosts", tmp_path / "key"
    hosts.write_text("127.0.0.1 localhost\n")
    key.write_text(secrets.token_hex(32))
    key.chmod(0o600)
    ports = [free_port() for _ in range(3)]
    names = [f"127.0.0.{i}" for i in (1, 2, 3)]
    nodes = [
        NamedNode(f"node-{i}", tmp_path, host, ports, hosts, "--cluster-key-file", str(key))
        for i, host in enumerate(names, 1)
    ]
    try:
        for node in nodes:
            node.launch()
        for node in nodes:
            eventually("it logs that no node answers", lambda node=node: "no other node has answered" in node.tail())
        # The name is added only now. It resolves to all nodes, including the one that asks.
        with hosts.open("a") as file:
            file.writelines(f"{host} roost.test\n" for host in names)
        for node in nodes:
            node.await_ready()
            eventually("every node sees three", lambda node=node: len(alive(node)) == 3)
    finally:
        for node in nodes:
            node.end()


@pytest.mark.parametrize("wrong", ["key", "name"])
def test_both_sides_log_a_wrong_cluster_key_or_name(tmp_path, wrong):
    with Cluster(2) as cluster:
        other = tmp_path / "other.key"
        other.write_text(secrets.token_hex(32))
        other.chmod(0o600)
        flags = [str(other)] if wrong == "key" else [str(cluster.key), "--cluster", "other"]
        stranger = Node("stranger", tmp_path, "--cluster-key-file", *flags, "--join", cluster[0].gossip)
        try:
            stranger.launch()
            eventually("it logs that no node answers", lambda: "no other node has answered" in stranger.tail())
            refusal = eventually(
                "the cluster logs the refused node",
                lambda: [line for line in cluster[0].tail().splitlines() if "refused a node that wants to join" in line],
            )[0]
            assert "cluster key or cluster name differs" in refusal and stranger.gossip in refusal
        finally:
            stranger.end()


def test_an_unreachable_bus_port_is_logged(tmp_path):
    with Cluster(2) as cluster:
        # The node advertises an address at which other nodes can reach its gossip port, but not its bus port.
        deaf = Node("deaf", tmp_path, "--cluster-key-file", str(cluster.key), "--join", cluster[0].gossip)
        port = free_port()
        deaf.gossip = f"0.0.0.0:{port}"
        deaf.flags += ["--advertise", "127.0.0.2"]
        try:
            deaf.launch()
            eventually("the others consider it alive", lambda: "deaf" in alive(cluster[0]))
            member = next(each for each in cluster[0].get("/api/v1/cluster")["members"] if each["name"] == "deaf")
            assert not member["connected"] and member["lag"] is None
            warning = eventually(
                "the log names the peer",
                lambda: [line for line in cluster[0].tail().splitlines() if "cannot exchange messages with it" in line],
            )[0]
            assert "name=deaf" in warning and f"127.0.0.2:{deaf.bus.split(':')[1]}" in warning
        finally:
            deaf.end()

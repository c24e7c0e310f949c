"""Runs the `roost` command against a node, and checks its output and exit codes."""

import json
import os
import socket
import subprocess

import pytest

from cluster import BINARY, LIMIT, Node, eventually
from tokens import auth_flags, token


def roost(node, *arguments, text=None):
    """Runs one command and waits for it."""
    return subprocess.run(
        [str(BINARY), *arguments, "--url", f"http://{node.front}"],
        input=text, capture_output=True, text=True, timeout=LIMIT,
    )  # fmt: skip


def output_of(result):
    assert result.returncode == 0, f"{result.args}: {result.returncode}\n{result.stdout}\n{result.stderr}"
    return result.stdout


def test_topics_are_created_listed_and_deleted(node, topic):
    output_of(roost(node, "topics", "create", topic))
    assert topic in output_of(roost(node, "topics", "list"))
    assert topic in [each["name"] for each in json.loads(output_of(roost(node, "topics", "list", "--json")))["topics"]]
    output_of(roost(node, "topics", "destroy", topic))
    assert topic not in output_of(roost(node, "topics", "list")).split()


def test_names_of_deleted_topics_are_forgotten(guarded, topic):
    admin = ["--token", guarded.token]
    output_of(roost(guarded, "topics", "create", topic, *admin))
    output_of(roost(guarded, "topics", "delete", topic, *admin))
    words, count = output_of(roost(guarded, "topics", "purge", *admin)).rsplit(" ", 1)
    assert words == "forgotten names of deleted topics:" and int(count) >= 1
    assert json.loads(output_of(roost(guarded, "topics", "purge", "--json", *admin))) == {"forgotten": int(count)}
    refused = roost(guarded, "topics", "purge", "--token", token("ann", roles=["user"]))
    assert refused.returncode == 1 and "PERMISSION_DENIED" in refused.stderr


def test_pub_publishes_and_sub_prints_messages(node, topic):
    output_of(roost(node, "topics", "create", topic))
    output_of(roost(node, "pub", topic, '{"n": 1}', "--ack", "stored"))
    answer = json.loads(output_of(roost(node, "pub", topic, "plain words", "--ack", "stored", "--json")))
    assert answer["offset"] == 2
    lines = output_of(roost(node, "sub", topic, "--since", "beginning", "--count", "2", "--json")).splitlines()
    assert [json.loads(line)["data"] for line in lines] == [{"n": 1}, "plain words"]


def test_pub_reads_messages_from_standard_input(node, topic):
    output_of(roost(node, "topics", "create", topic))
    output_of(roost(node, "pub", topic, "-", "--ack", "stored", text="1\n2\n3\n"))
    lines = output_of(roost(node, "sub", topic, "--since", "beginning", "--count", "3", "--json")).splitlines()
    assert [json.loads(line)["data"] for line in lines] == [1, 2, 3]


def test_a_refused_command_exits_with_1(node, topic):
    for arguments in (["pub", topic, "x"], ["sub", topic, "--count", "1"], ["topics", "destroy", topic]):
        result = roost(node, *arguments)
        assert result.returncode == 1 and "TOPIC_NOT_FOUND" in result.stderr, result
        assert result.stdout == ""


def test_an_unreachable_node_gives_exit_code_69(topic):
    class Nowhere:
        front = "127.0.0.1:9"

    result = roost(Nowhere, "topics", "list")
    assert result.returncode == 69 and "127.0.0.1:9" in result.stderr, result


def test_invalid_arguments_give_exit_code_64(node):
    assert roost(node, "pub").returncode == 64
    assert roost(node, "topics", "list", "--colour").returncode == 64


def test_the_cluster_is_shown(node):
    assert node.name in output_of(roost(node, "cluster"))
    status = json.loads(output_of(roost(node, "cluster", "--json")))
    assert [member["name"] for member in status["members"]] == [node.name]


def test_the_command_token_prints_a_token(tmp_path):
    made = subprocess.run(
        [str(BINARY), "token", *auth_flags(tmp_path), "--sub", "alice", "--role", "admin"],
        capture_output=True, text=True, timeout=LIMIT,
    )  # fmt: skip
    assert made.returncode == 0, made.stderr
    assert made.stdout.count(".") == 2 and len(made.stdout.split()) == 1


def test_the_users_file_contains_a_hash_and_not_the_password(tmp_path):
    made = subprocess.run(
        [str(BINARY), "user", "add", "alice", "--role", "admin", "--users-file", str(tmp_path / "users")],
        input="correct horse\n", capture_output=True, text=True, timeout=LIMIT,
    )  # fmt: skip
    assert made.returncode == 0, made.stderr
    written = (tmp_path / "users").read_text()
    assert "alice" in written and "scrypt" in written and "correct horse" not in written + made.stdout + made.stderr


def test_adding_a_user_keeps_the_owner_and_the_mode_of_the_file(tmp_path):
    users = tmp_path / "users"

    def add(name):
        command = [BINARY, "user", "add", name, "--users-file", users]
        subprocess.run(command, input="correct horse\n", check=True, text=True, timeout=LIMIT)
        status = users.stat()
        return status.st_uid, status.st_gid, status.st_mode & 0o777

    owner, group, mode = add("ann")
    assert mode == 0o600
    if owner == 0:  # only root may give a file away
        owner, group = 1_234, 5_678
        os.chown(users, owner, group)
    users.chmod(0o640)
    assert add("bob") == (owner, group, 0o640)


@pytest.mark.parametrize("command", [["sub", "--since", "beginning"], ["topics", "list"]], ids=lambda each: each[0])
def test_a_closed_pipe_ends_the_command_without_an_error_message(node, connect_client, topic, command):
    client = connect_client(node)
    client.create(topic)
    for number in range(2_000):
        client.send({"method": "publish", "attributes": {"topicName": topic, "message": "x" * 200}})
    client.ask("list-topic")
    arguments = [command[0], topic, *command[1:]] if command[0] == "sub" else command
    process = subprocess.Popen(
        [str(BINARY), *arguments, "--url", f"http://{node.front}"], stdout=subprocess.PIPE, stderr=subprocess.PIPE
    )
    try:
        process.stdout.read(1)
        process.stdout.close()
        client.publish(topic, "one more", ack="stored")
        eventually("the command ends", lambda: process.poll() is not None, LIMIT)
        trouble = process.stderr.read().decode()
        assert "Fatal" not in trouble and "Traceback" not in trouble and process.returncode in (0, 1, 141, -13)
    finally:
        if process.poll() is None:
            process.kill()
        process.wait()
        process.stderr.close()


def test_pub_and_sub_need_a_token_if_the_node_requires_one(guarded, topic):
    ann = ["--token", token("ann", roles=["admin"])]
    output_of(roost(guarded, "pub", topic, "1", "--create", *ann))
    assert output_of(roost(guarded, "sub", topic, "--since", "beginning", "--count", "1", *ann)) == "1\n"
    for arguments in (["pub", topic, "1"], ["pub", topic, "1", "--token", "wrong"], ["sub", topic, "--token", "wrong"]):
        result = roost(guarded, *arguments)
        assert result.returncode == 1 and "AUTH_" in result.stderr, result


def test_the_error_for_invalid_utf_8_names_the_line(node, topic):
    output_of(roost(node, "topics", "create", topic))
    result = subprocess.run(
        [str(BINARY), "pub", topic, "-", "--url", f"http://{node.front}"],
        input=b"1\n\xff\xfe\n", capture_output=True, timeout=LIMIT,
    )  # fmt: skip
    assert result.returncode == 1 and b"line 2" in result.stderr, result


def test_a_message_that_is_resent_after_a_crash_is_printed_once(fresh_three, topic):
    first, second, third = fresh_three
    output_of(roost(first, "topics", "create", topic))
    output_of(roost(first, "pub", topic, "0", "--ack", "replicated"))
    fresh_three.await_equal_vectors()
    follower = subprocess.Popen(
        [str(BINARY), "sub", topic, "--since", "beginning", "--count", "3", "--json"]
        + [word for node in (first, second) for word in ("--url", f"http://{node.front}")],
        stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True,
    )  # fmt: skip
    try:
        assert json.loads(follower.stdout.readline())["data"] == 0
        for node in (second, third):
            node.kill()
        output_of(roost(first, "pub", topic, "1", "--message-id", "one"))
        assert json.loads(follower.stdout.readline())["messageId"] == "one"
        first.kill()  # it had the only copy
        second.start()
        again = json.loads(output_of(roost(second, "pub", topic, "1", "--message-id", "one", "--json")))
        assert again["offset"] == 1, "the second node had the first message"
        output_of(roost(second, "pub", topic, "2"))
        assert json.loads(follower.stdout.readline())["data"] == 2
        assert follower.wait(LIMIT) == 0
    finally:
        follower.kill()
        follower.wait()
        follower.stdout.close()


def test_retention_and_permission_are_changed_independently(node, topic):
    def change(*options):
        command = [BINARY, "topics", "change", topic, *options, "--json", "--url", f"http://{node.front}"]
        changed = json.loads(subprocess.check_output(command))
        return changed["retention"].get("messages"), changed["permission"]

    node.call("POST", "/api/v1/topics", {"name": topic, "permission": 16_383})
    assert change("--retention-messages", "9") == (9, 16_383)
    assert change("--permission", "32767") == (9, 32_767)
    assert change("--keep-everything") == (None, 32_767)


@pytest.mark.parametrize("prefix", ["", "@"], ids=["file", "abstract"])
def test_a_node_tells_systemd_when_it_is_ready(tmp_path, prefix):
    node = Node("notifying", tmp_path)
    address = node.environment["NOTIFY_SOCKET"] = f"{prefix}{tmp_path}/s"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(address.replace("@", "\0"))
        systemd.settimeout(LIMIT)
        try:
            node.launch()
            assert systemd.recv(100) == b"READY=1"
            output_of(roost(node, "ready"))
        finally:
            node.end()


def test_pub_with_create_warns_if_the_topic_belongs_to_another_user(guarded, topic):
    for user in ("eve", "eve", "ann"):
        result = roost(guarded, "pub", topic, "1", "--create", "--token", token(user, roles=["admin"]))
        assert (result.returncode, 'belongs to the user "eve"' in result.stderr) == (0, user == "ann"), result

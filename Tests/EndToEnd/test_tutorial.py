"""Runs the page and the program of the tutorial. Only the addresses of the nodes are changed."""

import json
import os
import re
import subprocess
import sys

import pytest

from cluster import LIMIT, ROOT, Cluster
from javascript import Browser, needs_chromium
from test_python_client import Consumer, Roost, followed_node, installed, run, until  # noqa: F401
from tokens import PASSWORD, login_flags, token

TUTORIAL = (ROOT / "Sources/roost/Documentation.docc/Tutorial.md").read_text()
PAGE = ROOT / "Sources/Clients/JavaScript/example/index.html"
TOPIC = "chat/lobby"


@pytest.fixture
def nodes(tmp_path):
    """Three nodes where ann and bob can log in."""
    with Cluster(3, *login_flags(tmp_path, "ann", "bob"), token=token("root", roles=["admin"])) as cluster:
        yield cluster


def blocks(language):
    return re.findall(rf"```{language}\n(.*?)```", TUTORIAL, re.DOTALL)


def program(language, nodes, limit):
    """The first code block in this language, with the addresses of these nodes. It must have at most `limit` lines."""
    source = blocks(language)[0]
    assert len(source.splitlines()) <= limit
    for port, node in zip((6336, 6337, 6338), nodes, strict=True):
        assert f"127.0.0.1:{port}" in source
        source = source.replace(f"127.0.0.1:{port}", node.front)
    return source


def with_rooms(page):
    """The page after the step "Add rooms"."""
    start, end = '<main id="chat" hidden>\n', "</script>"
    return page.replace(start, start + blocks("html")[1]).replace(end, "\n" + blocks("js")[0] + end)


def await_usable(page, name):
    """Waits until a user could use an element. The page hides or blocks the chat while it enters a room."""
    page.until(f"((it) => it.checkVisibility() && !it.closest('[inert]'))(document.getElementById('{name}'))")


def submit(page, form, **values):
    """Fills in a form of the page and submits it."""
    await_usable(page, form)
    page.run(f"""(() => {{
      const form = document.getElementById({json.dumps(form)});
      for (const [name, value] of Object.entries({json.dumps(values)})) {{
        form.elements[name].value = value;
        form.elements[name].dispatchEvent(new Event("input", {{ bubbles: true }}));
      }}
      form.requestSubmit();
    }})()""")


def shows(name):
    return f"document.getElementById('{name}').textContent"


def test_the_example_chat_equals_the_page_in_the_tutorial():
    assert with_rooms(blocks("html")[0]) == PAGE.read_text()


@needs_chromium
def test_a_user_logs_in_and_chats_while_the_first_node_is_down(nodes, browser, tmp_path):
    folder = tmp_path / "chat"
    folder.mkdir()
    (folder / "index.html").write_text(program("html", nodes, 60))
    nodes[0].kill()
    browser.open_folder(folder)
    browser.run("window.alert = (text) => (window.alerted = text)")
    submit(browser, "login", username="ann", password="wrong")
    browser.until("window.alerted?.includes('password is wrong')")
    submit(browser, "login", username="ann", password=PASSWORD)
    browser.until(f"{shows('here')} === 'Here: ann'")
    submit(browser, "compose", text="Hello")
    browser.until(f"{shows('messages')} === 'ann: Hello'")


@needs_chromium
def test_all_features_of_the_page_work_and_it_survives_the_loss_of_a_node(nodes, chromium, browser, tmp_path):
    folder = tmp_path / "chat"
    folder.mkdir()
    (folder / "index.html").write_text(with_rooms(program("html", nodes, 60)))
    lines = "[...document.querySelectorAll('#messages li')].map((each) => each.textContent)"

    def await_lines(page, *expected):
        await_usable(page, "chat")  # until then, the lines may be those of the previous room
        page.until(f"{lines}.length >= {len(expected)}")
        assert page.run(lines) == list(expected)

    browser.open_folder(folder)
    submit(browser, "login", username="ann", password=PASSWORD)
    browser.until(f"{shows('here')} === 'Here: ann'")
    submit(browser, "compose", text="Hello <b>")
    await_lines(browser, "ann: Hello <b>")
    nodes.await_equal_vectors()

    other = Browser(chromium)
    try:
        other.open_folder(folder)
        submit(other, "login", username="bob", password=PASSWORD)
        await_lines(other, "ann: Hello <b>")
        browser.until(f"{shows('here')} === 'Here: ann, bob'")
        other.run("document.getElementById('compose').dispatchEvent(new Event('input'))")
        browser.until(f"{shows('typing')} === 'bob is typing…'")
        submit(other, "compose", text="Hi")
        browser.until(f"{shows('typing')} === ''")
        await_lines(browser, "ann: Hello <b>", "bob: Hi")
        nodes.await_equal_vectors()

        submit(browser, "enter", room="garden")
        browser.until(f"{shows('title')} === 'chat/garden' && {shows('here')} === 'Here: ann'")
        assert browser.run(lines) == []
        submit(browser, "compose", text="In the garden")
        await_lines(browser, "ann: In the garden")
        button = "[...document.querySelectorAll('#rooms button')].find((each) => each.textContent === 'chat/garden')"
        other.until(button)
        other.run(f"{button}.click()")
        await_lines(other, "ann: In the garden")
        for page in (browser, other):
            submit(page, "enter", room="lobby")
            await_lines(page, "ann: Hello <b>", "bob: Hi")
        nodes.await_equal_vectors()

        followed_node(nodes).kill()
        submit(other, "compose", text="Still there?")
        await_lines(browser, "ann: Hello <b>", "bob: Hi", "bob: Still there?")
        await_lines(other, "ann: Hello <b>", "bob: Hi", "bob: Still there?")
        assert browser.trouble == other.trouble == []
    finally:
        other.close()
    browser.until(f"{shows('here')} === 'Here: ann'")


def test_the_reader_reports_an_error_in_one_line(nodes, tmp_path, installed):  # noqa: F811
    source = tmp_path / "reader.py"
    source.write_text(program("python", nodes, 15))
    done = subprocess.run(
        [sys.executable, str(source)], capture_output=True, text=True, timeout=LIMIT,
        env={**os.environ, "PYTHONPATH": str(installed), "ROOST_TOKEN": "no token"},
    )  # fmt: skip
    lines = done.stderr.splitlines()
    assert done.returncode == 1 and lines and lines[-1].startswith("AUTH_FAILED: "), done
    assert "Traceback" not in done.stderr


def test_the_reader_survives_the_loss_of_two_of_three_nodes(nodes, installed, tmp_path):  # noqa: F811
    source = tmp_path / "reader.py"
    source.write_text(program("python", nodes, 15))
    count = 300

    async def publish():
        async with Roost([node.url for node in nodes], token=token("ann", roles=["user"])) as roost:
            await roost.create_topic(TOPIC)
            nodes.await_equal_vectors()
            reader = Consumer(installed, source, ROOST_TOKEN=token("reader", roles=["user"]))
            try:
                for number in range(count):
                    if number in (100, 200):
                        await until(lambda: len(reader.lines) > number - 50)
                        nodes.await_equal_vectors()
                        followed_node(nodes).kill()
                    # A single node can store messages, but not replicate them.
                    await roost.publish(TOPIC, {"text": number}, ack="replicated" if number < 200 else "stored")
                await until(lambda: len(reader.lines) >= count)
                assert sorted(reader.lines) == sorted(f"ann {number}\n" for number in range(count))
                assert len(nodes.running()) == 1
            finally:
                reader.end()

    run(publish)

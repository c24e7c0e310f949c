"""Tests the chat page in a real browser, including a failover to another node without missing or repeated messages."""

import json

from cluster import eventually
from javascript import needs_chromium
from tokens import PASSWORD, token

pytestmark = needs_chromium

TEXTS = "[...document.querySelectorAll('#messages .text')].map((each) => each.textContent)"
STATE = "document.getElementById('status').dataset.state"
STATUS = "document.getElementById('status').textContent"


def say(browser, words):
    browser.run(
        f"(() => {{ document.getElementById('text').value = {json.dumps(words)};"
        "document.getElementById('compose').requestSubmit(); return true; })()"
    )


def log_in(browser, password):
    browser.run(
        f"(() => {{ document.getElementById('user').value = 'ann';"
        f"document.getElementById('password').value = {json.dumps(password)};"
        "document.getElementById('credentials').requestSubmit(); return true; })()"
    )


def await_texts(browser, expected):
    browser.until(f"{TEXTS}.length >= {len(expected)} && document.querySelectorAll('#pending li').length === 0")
    assert browser.run(TEXTS) == expected


def test_markup_in_a_message_is_shown_as_text(node, connect_client, browser):
    browser.open(f"http://{node.front}/")
    browser.until(f"{STATE} === 'connected'")
    assert node.name in browser.run(STATUS)
    markup = "<img src=x onerror=alert(1)> & <b>bold</b>"
    browser.until("document.querySelector('#rooms a[aria-current]')")
    say(browser, markup)
    await_texts(browser, [markup])
    assert browser.run("document.querySelectorAll('#messages img, #messages b').length") == 0
    assert browser.run("document.querySelector('#messages .sender').textContent").startswith("guest-")
    other = connect_client(node)
    other.publish("chat/lobby", {"name": "<i>Eve</i>", "text": "from elsewhere"}, ack="stored")
    other.publish("chat/lobby", ["no", "chat", "message"], ack="stored")
    await_texts(browser, [markup, "from elsewhere", '["no","chat","message"]'])
    assert browser.trouble == []


def test_history_is_shown_on_joining_a_room(node, connect_client, browser):
    writer = connect_client(node)
    writer.create("chat/old room")
    for number in range(5):
        writer.publish("chat/old room", {"name": "Ann", "text": f"earlier {number}"}, ack="stored")
    browser.open(f"http://{node.front}/chat#old%20room")
    await_texts(browser, [f"earlier {number}" for number in range(5)])
    browser.run("location.hash = 'another'")
    browser.until("document.getElementById('title').textContent === '# another'")
    say(browser, "first words")
    await_texts(browser, ["first words"])
    browser.run("location.hash = 'old%20room'")
    await_texts(browser, [f"earlier {number}" for number in range(5)])


def test_messages_fill_most_of_a_phone_screen(node, browser):
    browser.resize(360, 640)
    browser.open(f"http://{node.front}/chat#phone")
    browser.until(f"{STATE} === 'connected'")
    browser.until("!document.getElementById('empty').hidden")
    assert browser.run("document.documentElement.scrollWidth <= window.innerWidth")
    assert browser.run("document.documentElement.scrollHeight <= window.innerHeight")
    assert browser.run("document.getElementById('scroll').clientHeight") >= 400
    assert browser.run("[...document.querySelectorAll('input')].every((each) => each.labels.length === 1)")
    browser.run("document.getElementById('menu').click()")
    assert "Join or create a room" in browser.text()


def test_messages_show_the_name_of_the_logged_in_user(login_node, browser):
    browser.open(f"http://{login_node.front}/#members")
    browser.until("document.getElementById('login').open")

    log_in(browser, "wrong")
    browser.until("document.getElementById('login-error').textContent.includes('wrong')")
    log_in(browser, PASSWORD)
    browser.until(f"{STATE} === 'connected' && !document.getElementById('login').open")
    say(browser, "hello")
    await_texts(browser, ["hello"])
    assert browser.run("document.querySelector('#messages .sender').textContent") == "ann"
    assert not browser.run("document.getElementById('name').checkVisibility()")
    assert browser.run("document.querySelector('#messages li').dataset.day") == "Today"
    browser.reload()
    await_texts(browser, ["hello"])
    assert browser.trouble == []


def test_a_second_login_continues_where_the_first_one_expired(login_node, connect_client, browser):
    admin = connect_client(login_node, login_node.token)
    admin.create("chat/ending")
    admin.publish("chat/ending", {"text": "before"})
    browser.open(f"http://{login_node.front}/?token={token('ann', roles=['user'], lifetime=20)}#ending")
    await_texts(browser, ["before"])
    assert "token" not in browser.run("location.href")
    browser.until("document.getElementById('login').open")
    admin.publish("chat/ending", {"text": "meanwhile"})
    log_in(browser, PASSWORD)
    await_texts(browser, ["before", "meanwhile"])


def test_the_button_for_earlier_messages_loads_one_page(node, connect_client, browser):
    writer = connect_client(node)
    writer.create("chat/long")
    for number in range(250):
        writer.publish("chat/long", {"name": "Ann", "text": str(number)})
    browser.open(f"http://{node.front}/#long")
    await_texts(browser, [str(number) for number in range(150, 250)])
    for first in (50, 0):
        browser.run("document.getElementById('earlier').click()")
        await_texts(browser, [str(number) for number in range(first, 250)])


def test_the_page_shows_who_is_present_and_who_is_typing(three, connect_client, browser):
    browser.open(f"http://{three[0].front}/#hall")
    browser.until(f"{STATE} === 'connected'")
    here = "document.getElementById('here').textContent"
    typing = "document.getElementById('typing').textContent"
    browser.until(f"{here} === 'Here: you'")
    other = connect_client(three[1])
    eventually("the other node has the room", lambda: "chat/hall" in str(other.ask("list-topic")))
    other.subscribe("chat/hall", presence=True)
    other.ask("set-presence", topicName="chat/hall", state={"name": "<i>Eve</i>"})
    browser.until(f"{here} === 'Here: you, <i>Eve</i>'")
    other.ask("typing", topicName="chat/hall")
    browser.until(f"{typing} === '<i>Eve</i> is typing…'")
    other.ask("typing", topicName="chat/hall", typing=False)
    browser.until(f"{typing} === ''")
    browser.run(
        "(() => { const text = document.getElementById('text'); text.value = 'he';"
        "text.dispatchEvent(new Event('input', { bubbles: true })); return true; })()"
    )

    def await_typing(event):
        while (frame := other.other())["type"] != "typing" or frame["event"] != event:
            pass

    await_typing("start")
    say(browser, "hello")
    await_typing("stop")
    name = browser.run("document.getElementById('name').value")

    def states():
        return [each.get("state") for each in other.ask("presence", topicName="chat/hall")["members"]]

    eventually("the other node knows the name", lambda: {"name": name} in states())
    other.close()
    browser.until(f"{here} === 'Here: you'")
    assert browser.trouble == []


def test_the_page_continues_at_another_node_when_its_node_is_killed(fresh_three, connect_client, browser):
    cluster = fresh_three
    browser.open(f"http://{cluster[0].front}/")
    browser.until(f"{STATE} === 'connected' && document.querySelectorAll('#nodes li').length === 3")
    browser.until("document.querySelector('#rooms a[aria-current]')")
    expected = []
    for number in range(5):
        say(browser, f"before {number}")
        expected.append(f"before {number}")
        await_texts(browser, expected)
    cluster.await_equal_vectors()
    cluster[0].kill()
    other = connect_client(cluster[1])
    for number in range(5):
        other.publish("chat/lobby", {"name": "Ann", "text": f"meanwhile {number}"}, ack="stored")
        expected.append(f"meanwhile {number}")
    browser.until(f"{STATE} === 'connected' && !{STATUS}.includes('node-1')")
    await_texts(browser, expected)
    say(browser, "after")
    expected.append("after")
    await_texts(browser, expected)
    cluster[0].start()
    cluster.await_members(3)
    cluster.await_equal_vectors()
    back = connect_client(cluster[0])
    assert [each["data"]["text"] for each in back.history("chat/lobby")] == expected
    assert browser.run(TEXTS) == expected
    assert browser.trouble == []

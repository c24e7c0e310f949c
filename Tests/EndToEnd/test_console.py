"""Tests the console in a real browser: every section, on a phone, without a mouse, and with hostile content from
clients."""

import contextlib
import io
import json
import resource
import subprocess
import tarfile
import urllib.parse

import pytest

from cluster import BINARY, Cluster, eventually
from javascript import needs_chromium
from live import Gone, Refused
from test_audit import recorded
from test_disk_trouble import library, troubled  # noqa: F401 (fixtures)
from test_event_streams import balance, needs_haproxy  # noqa: F401 (fixture)
from tokens import PASSWORD, auth_flags, token
from wire import Wire

pytestmark = needs_chromium

HOSTILE = "<img src=x onerror=alert(1)>\"'&lt;b&gt;"
SECTIONS = ["", "topics", "sql", "connections", "trace", "groups", "schedules", "users", "cluster", "audit"]

# JavaScript that finds the visible elements. The last match is the one in front.
VISIBLE = "((selector) => [...document.querySelectorAll(selector)].filter((each) => each.checkVisibility()))"
CELLS = """[...document.querySelectorAll('tbody tr:not(.note)')]
    .map((row) => [...row.cells].map((cell) => cell.innerText.trim()))"""
KEEP_BLOB = """(() => {
    const make = URL.createObjectURL;
    URL.createObjectURL = (blob) => make((window.saved = blob));
})()"""


# JavaScript that delays the page's first request for the status, until the test calls `release`.
HOLD_STATUS = """(() => {
    const send = fetch;
    window.fetch = async (path, options) => {
        if (window.release || !path.includes('/status')) return send(path, options);
        await new Promise((resolve) => (window.release = resolve));
        return send(path, { ...options, signal: undefined });
    };
})()"""
# JavaScript that delays the answer to the page's next request for messages, until the test calls `release`. The page
# handles the answer before its next timer fires.
HOLD_MESSAGES = """(() => {
    const send = fetch;
    window.fetch = async (path, options) => {
        if (!path.includes('/messages')) return send(path, options);
        window.fetch = send;
        const text = await (await send(path, options)).text();
        await new Promise((resolve) => (window.release = resolve));
        return { ok: true, text: async () => text };
    };
})()"""
# JavaScript that hides the event "close" of dialogs from the page. A busy browser delivers this event late.
DROP_CLOSE_EVENTS = "addEventListener('close', (event) => event.stopImmediatePropagation(), { capture: true })"
# JavaScript that finds the controls that a user can operate now. An open dialog blocks all others.
USABLE = """((selector) => [...(document.querySelector('dialog[open]') ?? document).querySelectorAll(selector)]
    .filter((each) => each.checkVisibility() && !each.disabled))"""
# JavaScript that tells where a control is, seen from the focus. A busy button or form ignores keys.
DIRECTION = """((control) => {
    if (!control || control.ariaBusy || control.form?.ariaBusy) return undefined;
    if (control === document.activeElement) return control.localName;
    return document.activeElement.compareDocumentPosition(control) & Node.DOCUMENT_POSITION_FOLLOWING ? 'on' : 'back';
})"""
FOCUSED = "(document.activeElement.ariaLabel ?? document.activeElement.textContent)"
HAS_FOCUS = "document.activeElement !== document.body && document.activeElement.checkVisibility()"
# More than the controls of the longest page in these tests.
TAB_LIMIT = 500


class Console:
    """The console as a user without a mouse sees it: by its labels and buttons.

    It sends only key events, and never calls `click` or `focus`. So every test of an action also proves that the action
    works by keyboard, and that the page does not lose the focus."""

    def __init__(self, browser, node, token=None, scheme="http"):
        self.browser = browser
        self._has_focus = False
        browser.open(f"{scheme}://{node.front}/console" + (f"?token={token}" if token else ""))

    def see(self, text):
        """Waits until the text is visible."""
        self.browser.until(f"document.body?.innerText.includes({json.dumps(text)})")
        if self._has_focus:
            self.browser.until(HAS_FOCUS)

    def expect_focus(self, name):
        """Waits until the name of the focused control begins with this text."""
        self.browser.until(f"{HAS_FOCUS} && document.activeElement.id !== 'content'"
                           f" && {FOCUSED}.startsWith({json.dumps(name)})")  # fmt: skip

    def go(self, place):
        """Opens a section by its link, or any other place by its address. Waits until the previous one is removed."""
        if place in SECTIONS:
            return self._follow(f'#nav [href="#/{place}"]')
        self.browser.run(f"""new Promise((resolve) => {{
            const before = location.hash;
            location.hash = {json.dumps('#/' + place)};
            addEventListener("hashchange", () => resolve(), {{ once: true }});
            if (location.hash === before) resolve();
        }})""")

    def topic(self, name, tab):
        """Opens a topic by its address, and then one of its tabs by its link."""
        self.go(f"topics/{urllib.parse.quote(name, safe='')}")
        self._follow(f'.tabs [href$="?tab={tab}"]')

    def _follow(self, selector):
        self._reach(f"{USABLE}({json.dumps(selector)})[0]")
        self._open_link()

    def _open_link(self):
        """Presses Enter on the focused link. If the link leads to another place, waits until the current place is
        removed, so that the test cannot mistake the old text for the new one."""
        is_leaving = self.browser.run("""(({ hash }) => {
            window.left = document.querySelector('main > *');
            return hash.startsWith('#/') && hash !== location.hash;
        })(document.activeElement)""")
        self.browser.key("Enter")
        if is_leaving:
            self.browser.until("!window.left.isConnected")

    def reach(self, text):
        """Moves the focus to the last control whose text contains this text, or whose label begins with it. Returns
        its tag name."""
        text = json.dumps(text)
        called = f"(each) => each.textContent.includes({text}) || (each.ariaLabel ?? '').startsWith({text})"
        boxed = f"(each) => each.labels?.[0]?.textContent.trim() === {text}"
        controls = f"{USABLE}('button, a, summary, [type=checkbox], [role=img]')"
        return self._reach(f"({controls}.findLast({called}) ?? {controls}.find({boxed}))")

    def press(self, text):
        """Activates the control that `reach` finds: a link with Enter, and all others with Space."""
        if self.reach(text) == "a":
            self._open_link()
        else:
            self.browser.key(" ")

    def write(self, name, value):
        """Replaces the text of the field with this name. In a drop-down list, it chooses with the arrow keys."""
        if self._reach(f"{USABLE}('[name={name}], #{name}').at(-1)") == "select":
            values, chosen = self.browser.run(
                "[[...document.activeElement.options].map((each) => each.value), document.activeElement.selectedIndex]"
            )
            distance = values.index(value) - chosen
            keys = ["ArrowDown" if distance > 0 else "ArrowUp"] * abs(distance)
        else:
            self.browser.key("a", control=True)
            keys = value or ["Backspace"]
        for key in keys:
            self.browser.key(key)

    def _reach(self, control):
        """Presses Tab or Shift+Tab until a control has the focus, and returns its tag name. `control` is JavaScript,
        which runs again after each key because the page may redraw."""
        for _ in range(TAB_LIMIT):
            is_ready = HAS_FOCUS if self._has_focus else "true"
            direction = self.browser.until(f"{is_ready} && {DIRECTION}({control})")
            self._has_focus = True
            if direction not in ("on", "back"):
                return direction
            self.browser.key("Tab", shift=direction == "back")
        raise AssertionError(f"Tab does not reach {control}")

    def await_idle(self):
        """Waits until no form, button or section waits for an answer."""
        self.browser.until("!document.querySelector('[aria-busy]')")

    def cells(self):
        return self.browser.run(CELLS)

    def await_rows(self, count, first):
        """Waits until the table has `count` rows and its first cell contains this text."""
        eventually(f"{count} rows from {first}", lambda: self._begins(self.cells(), count, first))

    @staticmethod
    def _begins(cells, count, first):
        return len(cells) == count and cells[0][0] == first


@pytest.fixture
def console(node, browser):
    return Console(browser, node)


def test_the_overview_shows_every_node_and_the_traffic(three, connect_client, browser):
    console = Console(browser, three[0])
    console.see("Everything is in order.")
    eventually("every node shows its memory", lambda: [row[3][-3:] for row in console.cells()] == ["MiB"] * 3)
    eventually("every node is alive", lambda: [row[1] for row in console.cells()] == ["alive"] * 3)
    client = connect_client(three[1])
    client.create("console/rates")
    published = "Number(document.querySelectorAll('.chart strong')[0].textContent)"

    def said():
        client.publish("console/rates", {"n": 1})
        return browser.run(f"{published} > 0")

    eventually("messages published at another node are counted", said)
    assert browser.trouble == []


def test_the_charts_show_data_from_before_the_page_was_opened(fresh_three, connect_client, browser):
    client = connect_client(fresh_three[1])
    client.create("console/before")

    def has_samples():
        client.publish("console/before", {"n": 1})
        return all(len(node.get("/api/v1/figures")["data"]["samples"]) > 1 for node in fresh_three.nodes)

    eventually("every node has samples", has_samples)
    console = Console(browser, fresh_three[0])
    console.see("Everything is in order.")
    # The chart starts before the page was opened.
    length = "document.querySelector('.chart .area').getBBox().width / 600 * 3600"
    browser.until(f"{length} > performance.now() / 1000 + 5")
    assert browser.trouble == []


def test_connections_of_all_nodes_are_listed_and_closed(three, connect_client, browser):
    clients = [connect_client(node) for node in three.nodes]
    for number, client in enumerate(clients):
        for place in range(number + 1):
            client.subscribe(f"console/followed/{place}/#")
    console = Console(browser, three[0])
    console.go("connections")
    console.write("sort", "subscriptions")
    busiest = [["node-3", "3"], ["node-2", "2"], ["node-1", "1"]]
    eventually("the busiest are first", lambda: [[row[1], row[4]] for row in console.cells()][:3] == busiest)
    name = browser.run("document.querySelector('tbody button').ariaLabel")
    assert name.startswith("Disconnect an unnamed client, at 127.0.0.1, on node-3")
    console.press(name)
    console.see("The client can reconnect")
    browser.key("Escape")
    console.expect_focus(name)
    browser.key("Enter")
    console.see("The client can reconnect")
    browser.key("Tab")
    browser.key("Enter")
    console.see("Disconnected ")
    with pytest.raises(Gone):
        while True:
            clients[2].event()
    # After a disconnect with the keyboard, the next button has the focus.
    browser.until(f"{FOCUSED} !== {json.dumps(name)}")
    console.expect_focus("Disconnect ")


@needs_haproxy
def test_a_balancer_that_ignores_node_names_does_not_mix_up_nodes(three, balance, connect_client, browser):
    for node in three.nodes:
        connect_client(node).subscribe(f"balanced/{node.name}/#")
    console = Console(browser, balance(three.nodes))
    console.see("A load balancer sends the requests of this page to different nodes.")
    console.go("connections")

    def listed():
        return sorted((row[1], row[5]) for row in console.cells() if row[5].startswith("balanced/"))

    eventually("all clients are listed", lambda: len(listed()) == 3)
    assert all(topic == f"balanced/{name}/#" for name, topic in listed())
    assert browser.trouble == []


def test_all_connections_of_a_user_are_closed(guarded, connect_client, browser):
    clients = [connect_client(guarded, token("mallory", roles=["user"])) for _ in range(3)]
    console = Console(browser, guarded, token("root", roles=["admin"]))
    console.go("connections")
    console.write("user", "mallory")
    console.press("Find")
    console.await_rows(3, "mallory")
    console.press("Disconnect all")
    console.see("This closes all connections of this user")
    console.press("Disconnect all")
    console.see("3 connections of mallory closed.")
    console.see("mallory is not connected.")
    console.expect_focus("Find")
    for client in clients:
        with pytest.raises(Gone):
            client.event()


def test_recorded_actions_are_listed_and_searched(guarded, connect_client, browser):
    user = connect_client(guarded, token(HOSTILE[:20], roles=["user"]))
    names = ['console/"quoted"', "console/audited", "console/other"]
    for name in names:
        user.create(name)
        eventually("the action is recorded", lambda: recorded(guarded, object=name))
    console = Console(browser, guarded, token("root", roles=["admin"]))
    console.go("audit")
    newest = ["console/other", "console/audited"]
    eventually("both are listed", lambda: [row[4] for row in console.cells()][:2] == newest)
    assert console.cells()[0][1:4] == [HOSTILE[:20], "127.0.0.1", "create-topic"]
    # Quotes and percent signs are plain text. They match neither the JSON around the values nor any other text.
    for text, found in [
        ("console/audited", ["console/audited"]),
        (HOSTILE[:20], names),
        ('"quoted"', ['console/"quoted"']),
        (HOSTILE[:20] + '","address":"127', []),
        ("console%audited", []),
        ("100%_nothing", []),
    ]:
        console.write("text", text)
        console.press("Find")
        console.await_idle()
        assert sorted(row[4] for row in console.cells()) == found, text
        assert browser.run("document.querySelectorAll('img').length") == 0
    console.see("No recorded action contains this text.")
    assert browser.trouble == []


def test_the_console_reports_that_its_node_does_not_respond(fresh_three, browser):
    console = Console(browser, fresh_three[0])
    console.see("Everything is in order.")
    fresh_three[0].kill()
    console.see("This node has not answered since")
    console.see("Open the console at node-")
    fresh_three[0].start()
    browser.until("!document.body.innerText.includes('has not answered')")


def test_the_console_reports_a_full_disk_of_another_node(troubled, topic, browser):
    cluster, disk = troubled
    cluster[0].call("POST", "/api/v1/topics", {"name": topic})
    console = Console(browser, cluster[1])
    console.see("Everything is in order.")
    disk.set_fault("full")
    cluster[0].call("POST", f"/api/v1/topics/{topic}/messages", {"message": 1, "ack": "stored"})
    console.see("node-1 accepts no messages: this node's disk cannot be written: the disk is full.")
    console.see("Delete topics, shorten their retention")
    disk.set_fault("ok")
    console.see("Everything is in order.")


def test_the_overview_names_a_slow_reader_of_another_node(tmp_path, connect_client, browser):
    root = token("root", roles=["admin"])
    with Cluster(2, *auth_flags(tmp_path), token=root) as cluster:
        publisher = connect_client(cluster[1], root)
        publisher.create("console/flood")
        frozen = Wire(cluster[1], buffer=4_096, token=token("fred", roles=["admin"]))
        frozen.say("subscribe", id="s", topicName="console/flood")
        frozen.answer("s")

        def is_behind():
            for _ in range(10):
                publisher.publish("console/flood", "x" * 50_000)
            return cluster[1].metric("roost_slow_consumers_total")

        eventually("the reader falls behind before the page is opened", is_behind)
        console = Console(browser, cluster[0], root)
        console.see("Clients read too slowly: fred on node-2.")
        console.press("Show the longest queues")
        console.see("It reads too slowly")
        eventually("the slow reader is first", lambda: [row[0] for row in console.cells()][:1] == ["fred"])
        console.go("")
        frozen.close()
        console.see("Everything is in order.")
    assert browser.trouble == []


def test_the_overview_reports_refusals_of_another_node(tmp_path, connect_client, browser):
    root = token("root", roles=["admin"])
    with Cluster(2, *auth_flags(tmp_path), token=root) as cluster:
        console = Console(browser, cluster[0], root)
        console.see("Everything is in order.")
        eventually("every node shows its memory", lambda: [row[3][-3:] for row in console.cells()] == ["MiB"] * 2)
        with pytest.raises(AssertionError, match="401"):
            Wire(cluster[1], token="nonsense")
        console.see("node-2 refused 1 connection: the token was missing, wrong or expired. Check that")
        client = connect_client(cluster[1], token("ann", roles=["user"]))
        for _ in range(100):
            with pytest.raises(Refused):
                client.ask("get-topic", topicName="console/missing")
        console.see("node-2 refused 100 requests.")
    assert browser.trouble == []


def test_the_overview_warns_before_a_node_runs_out_of_files(browser):
    with Cluster(1) as cluster, contextlib.ExitStack() as wires:
        for _ in range(200):
            wires.callback(Wire(cluster[0]).close)
        console = Console(browser, cluster[0])
        console.see("Everything is in order.")
        limit = int(cluster[0].metric("process_open_fds")) + 30
        resource.prlimit(cluster[0].process.pid, resource.RLIMIT_NOFILE, (limit, limit))
        console.see(f"of at most {limit} files open.")


def test_updates_keep_the_selected_text_and_the_focus(three, browser):
    console = Console(browser, three[0])
    console.see("node-2")
    browser.run("getSelection().selectAllChildren(document.querySelector('tbody tr'))")
    selected = browser.run("getSelection().toString()")
    tick = "document.querySelector('.chart .line').getAttribute('d')"
    for _ in range(2):
        before = browser.run(tick)
        browser.until(f"{tick} !== {json.dumps(before)}")
    assert browser.run("getSelection().toString()") == selected != ""
    browser.run("getSelection().removeAllRanges()")
    console.reach("node-2")
    browser.run("void (window.old = document.activeElement)")
    browser.until("!window.old.isConnected")
    assert browser.run(FOCUSED) == "node-2"


def test_markup_from_clients_is_shown_as_text(console, node, connect_client, browser):
    name = f"test/{HOSTILE}".replace("&lt;b&gt;", "&lt;b")
    client = connect_client(node)
    client.create(name)
    for _ in range(2):
        client.publish(name, {HOSTILE: HOSTILE}, event=HOSTILE, key=HOSTILE, ack="stored")
    console.go("topics?search=onerror")  # the topics of other tests could fill the first page
    console.see(name)
    for tab in ("history", "live"):
        console.topic(name, tab)
        console.see("Newest" if tab == "history" else "Waiting")
        if tab == "live":
            client.publish(name, HOSTILE, event=HOSTILE, key=HOSTILE, ack="stored")
        browser.until("document.querySelectorAll('.message').length > 0")
        assert browser.run("document.querySelector('.message code').textContent") == HOSTILE
        console.press(HOSTILE)
        browser.until("document.querySelector('.message pre')")
    console.go("sql")
    table = name.replace('"', '""')
    console.write("sql", f'SELECT _key, _value, 1 AS "<i>x</i>" FROM "{table}"')
    console.press("Run")
    eventually("3 rows are shown", lambda: len(console.cells()) == 3)
    assert console.cells()[0][0] == HOSTILE
    assert browser.run("document.querySelectorAll('img, th i').length") == 0
    assert browser.trouble == []


def test_a_topic_is_created_published_to_changed_and_deleted(console, node):
    console.go("topics")
    console.press("Create a topic")
    console.write("name", "console/life")
    console.press("Create")
    console.see("Created console/life.")
    console.topic("console/life", "publish")
    # JavaScript numbers would lose digits of this value.
    console.write("message", '{"n": 12345678901234567890}')
    console.write("ack", "stored")  # the history is read only once
    console.press("Publish")
    console.see("Published at")
    console.topic("console/life", "history")
    console.see("12345678901234567890")
    console.topic("console/life", "settings")
    console.write("messages", "500")
    console.press("Save the retention")
    eventually(
        "the retention changes", lambda: node.get("/api/v1/topics/console/life")["data"]["retention"]["messages"] == 500
    )
    console.press("Delete the topic")
    console.see("It holds 1 message")
    console.press("Cancel")
    assert node.call("GET", "/api/v1/topics/console/life")[0] == 200
    console.press("Delete the topic…")
    console.see("It holds 1 message")
    console.press("Delete the topic")
    console.see("console/life is deleted")
    assert node.call("GET", "/api/v1/topics/console/life")[0] == 404


def test_a_button_works_again_as_soon_as_its_dialog_has_closed(console, node, browser, topic):
    node.call("POST", "/api/v1/topics", {"name": topic, "kind": "table"})
    console.topic(topic, "rows")
    console.see("There are no rows.")
    browser.run(DROP_CLOSE_EVENTS)
    console.press("Write a row")
    console.write("key", "one")
    console.press("Write")
    console.await_rows(1, "one")
    console.press("Delete one")
    # Each key follows the previous one without a wait. In the dialog, the focus starts on the button Cancel.
    for closing_key in ("Escape", "Enter"):
        browser.key(closing_key)
        assert "Delete this row?" not in browser.text()
        browser.key("Enter")
        assert "Delete this row?" in browser.text()
    console.press("Delete the row")
    console.see("There are no rows.")
    assert browser.trouble == []


def test_a_form_shows_the_error_of_its_request(console, browser):
    console.go("topics")
    console.press("Create a topic")
    console.write("name", "console/+/wild")
    console.press("Create")
    browser.until("document.querySelector('dialog[open] [role=alert]').textContent.includes('INVALID')")
    browser.key("Escape")
    browser.until("!document.querySelector('dialog[open]')")
    console.expect_focus("Create a topic")


def test_topics_are_found_by_any_part_of_their_names(console, node, connect_client, browser):
    client = connect_client(node)
    for number in range(120):
        client.create(f"found/{number:03}/needle" if number % 2 else f"found/{number:03}")
    console.go("topics")

    def search(text):
        """The page also searches for a part of the text if the typing pauses. Its address shows the current search."""
        console.write("search", text)
        browser.until(f"new URLSearchParams(location.hash.split('?')[1]).get('search') === {json.dumps(text)}")

    for text, first, count in [
        ("found/", "found/000", 50),
        ("NEEDLE", "found/001/needle", 50),
        ("found/+", "found/000", 50),
        ("found/119/needle", "found/119/needle", 1),
    ]:
        search(text)
        console.await_rows(count, first)
    search("needle")
    console.see("1 to 50")
    console.press("Next")
    console.see("51 to 60 of 60")
    console.expect_focus("Previous")
    console.press("Previous")
    console.see("1 to 50")
    console.expect_focus("Next")
    console.press("found/099/needle")
    console.see("Subscribers by node")


def test_topics_are_sorted_by_size_subscribers_and_rate(console, node, connect_client):
    client = connect_client(node)
    for number, size in enumerate((10, 1_000, 100)):
        client.create(f"sorted/{number}")
        client.publish(f"sorted/{number}", "x" * size, ack="stored")
    for _ in range(3):
        connect_client(node).subscribe("sorted/2")
    console.go("topics?search=sorted/")
    console.await_rows(3, "sorted/0")
    for order, names in [("size", "120"), ("subscribers", "2")]:
        console.write("sort", order)
        eventually(order, lambda names=names: "".join(row[0][-1] for row in console.cells()).startswith(names))
    console.write("sort", "rate")

    def comes_first():
        client.publish("sorted/1", 1)
        rows = console.cells()
        if rows and rows[0][0] != "sorted/1":
            console.press("Sort again")
        return rows and rows[0][0] == "sorted/1"

    eventually("the busiest is first", comes_first)


def test_live_messages_are_filtered(console, node, connect_client, browser):
    client = connect_client(node)
    client.create("console/tail")
    console.topic("console/tail", "live")
    console.see("Waiting for messages")
    console.write("member", "colour")
    console.write("value", "red")
    console.press("Filter")
    console.await_idle()
    for number in range(3):
        client.publish("console/tail", {"colour": "blue", "n": number})

    def shown():
        client.publish("console/tail", {"colour": "red"})
        return browser.run("document.querySelectorAll('.message').length") > 3

    eventually("red messages are shown", shown)
    assert "blue" not in browser.text()


def test_live_messages_are_paused_and_cleared(console, node, connect_client, browser):
    client = connect_client(node)
    client.create("console/paused")
    console.topic("console/paused", "live")
    console.see("Waiting for messages")
    console.press("Pause")
    console.expect_focus("Resume")
    console.press("Resume")
    client.publish("console/paused", "after the pause")
    console.see("after the pause")
    console.press("Clear")
    browser.until("!document.querySelector('.message')")


def test_the_history_is_paged(console, node, connect_client, browser):
    client = connect_client(node)
    client.create("console/pages")
    for number in range(150):
        client.publish("console/pages", number, ack="stored" if number == 149 else "accepted")
    console.topic("console/pages", "history")
    newest = "document.querySelector('.message .data').textContent"
    browser.until(f"{newest} === '149'")
    for button, number in [("Older", 49), ("Newer", 149), ("Oldest", 99), ("Newest", 149)]:
        console.press(button)
        browser.until(f"{newest} === '{number}'")
    # The order of the parts of a date depends on the language. An arrow key sets each part to its first value, and the
    # year to this year.
    console.reach("History")  # Shift+Tab would enter the field at its end
    console.write("time", "")
    for _ in range(7):
        browser.key("ArrowUp")
        browser.key("ArrowRight")
    assert browser.run("document.activeElement.value")
    # On New Year's Day, that time can still be in the future.
    browser.run("document.activeElement.value = '2020' + document.activeElement.value.slice(4)")
    console.press("Show")
    browser.until(f"{newest} === '99'")


def test_the_permission_of_a_topic_is_changed(console, node):
    node.call("POST", "/api/v1/topics", {"name": "console/rights"})
    before = node.get("/api/v1/topics/console/rights")["data"]["permission"]
    console.topic("console/rights", "settings")
    console.press("Guests: Read")
    console.press("Save the permission")
    console.see("The settings were changed")
    assert node.get("/api/v1/topics/console/rights")["data"]["permission"] == before ^ 2


def test_system_topics_are_listed_on_request(console, node):
    node.call("POST", "/api/v1/topics", {"name": "console/recorded"})
    eventually("the action is recorded", lambda: recorded(node, object="console/recorded"))
    console.go("topics?search=audit")
    console.see("No topic that you can read matches.")
    console.press("System topics")
    console.await_rows(1, "$audit")


def test_control_and_enter_run_a_query(console, browser):
    console.go("sql")
    console.write("sql", "SELECT 6 * 7")
    browser.key("Enter", control=True)
    console.await_rows(1, "42")


def test_an_error_notice_is_closed(console, node, browser):
    node.call("POST", "/api/v1/topics", {"name": "console/empty", "kind": "table"})
    console.topic("console/empty", "rows")
    console.write("key", "missing")
    browser.key("Enter")
    console.press("Close")
    browser.until("!document.querySelector('.notice')")
    console.expect_focus("First")


def test_older_actions_are_listed(browser):
    with Cluster(1) as cluster:
        for number in range(101):
            cluster[0].call("POST", "/api/v1/topics", {"name": f"made/{number}"})
        eventually("the last action is recorded", lambda: recorded(cluster[0], object="made/100"))
        console = Console(browser, cluster[0])
        console.go("audit")
        console.see("made/100")
        # A refresh of the newest actions that ends late must not replace the older ones.
        browser.run(HOLD_MESSAGES)
        browser.until("window.release")
        console.press("Older")
        console.see("made/0")
        browser.run("release(), new Promise((resolve) => setTimeout(resolve))")
        assert "made/0" in browser.text()
        console.expect_focus("Newest")
        console.press("Newest")
        console.see("made/100")


def test_more_connections_are_listed_on_request(browser):
    with Cluster(1) as cluster, contextlib.ExitStack() as wires:
        for _ in range(101):
            wires.callback(Wire(cluster[0]).close)
        console = Console(browser, cluster[0])
        console.go("connections")
        console.press("Show more")
        console.see("102 connections")
        console.expect_focus("Disconnect ")


def test_the_arrow_keys_show_earlier_values_of_a_chart(console, browser):
    console.reach("Messages published")
    when = "document.querySelector('.chart .when').textContent"

    def shows_the_past():
        browser.key("ArrowLeft")
        return browser.run(f"/ [1-9][0-9]* (s|minutes) ago/.test({when})")

    eventually("an earlier value is shown", shows_the_past)
    browser.key("Tab")
    browser.until(f"{when} === ' a second'")


def test_a_trace_shows_who_gets_a_message_and_who_does_not(guarded, connect_client, browser):
    publisher, bob, eve = (connect_client(guarded, token(name, roles=["user"])) for name in ("ann", "bob", "eve"))
    publisher.create("console/traced")
    bob.subscribe("console/traced")
    eve.subscribe("console/traced", filters={"EventType": "sale"})
    console = Console(browser, guarded, token("root", roles=["admin"]))
    console.topic("console/traced", "trace")
    console.see("Tracing. New messages appear here.")
    subscribers = [["bob", "yes"], ["eve", "if it passes the filters"]]
    eventually("both are listed", lambda: sorted([row[0], row[3]] for row in console.cells()) == subscribers)
    publisher.publish("console/traced", {"text": HOSTILE})
    eventually("the trace shows both subscribers", lambda: len(console.cells()) == 4)
    console.see("no, filtered out")
    console.see("sale")
    browser.until("document.querySelector('.message summary').textContent.includes('ann')")
    console.go("connections")
    console.press("bob")
    console.see("Enter a topic, too, to see why bob does not receive it.")
    console.see('it has subscribed to "console/traced"')
    publisher.publish("console/traced", 1)
    eventually(
        "the trace shows that bob has read the message",
        lambda: [[row[0], row[3]] for row in console.cells()] == [["bob", "connected"], ["bob", "yes"]],
    )
    assert browser.run("document.querySelectorAll('img').length") == 0
    assert browser.trouble == []


def test_an_operator_finds_out_why_users_get_no_messages(tmp_path, connect_client, browser):
    root = token("root", roles=["admin"])
    roles = (
        'roles:\n  user: {read: ["orders/#"], write: ["orders/#"], create: ["orders/#"]}\n'
        '  guest: {read: ["lobby"]}\n'
    )
    with Cluster(3, *auth_flags(tmp_path, roles), token=root) as cluster:
        ann = connect_client(cluster[0], token("ann", roles=["user"]))
        ann.create("orders/eu/1")
        cluster.await_equal_vectors()
        connect_client(cluster[1], token("wanda", roles=["user"])).subscribe("orders/+")
        with pytest.raises(Refused):
            connect_client(cluster[1], token("gus", roles=["guest"])).subscribe("orders/eu/1")
        connect_client(cluster[2], token("dora", roles=["user"])).subscribe("orders/eu/1")
        frozen = Wire(cluster[1], token=token("fred", roles=["user"]))
        frozen.say("subscribe", id="s", topicName="orders/eu/1")
        frozen.answer("s")
        console = Console(browser, cluster[0], root)
        console.see("subscriptions were refused: gus on node-2.")
        console.press("Show the reason")
        console.see("no permission to read")

        def ask(user):
            console.go(f"connections?user={user}")
            console.press(user)
            console.write("topic", "orders/eu/1")
            console.press("Trace")

        ask("wanda")
        console.see('only to "orders/+", which does not match "orders/eu/1"')
        ask("gus")
        console.see('its subscription to "orders/eu/1" was refused: no permission to read')
        ask("fred")
        console.see("it is not reading: it has not answered a ping")
        console.topic("orders/eu/1", "trace")
        console.see("Tracing. New messages appear here.")
        ann.publish("orders/eu/1", 1)
        eventually(
            "the message is shown as read by dora only",
            lambda: sorted([row[0], row[3]] for row in console.cells())
            == [["dora", "yes"], ["dora", "yes"], ["fred", "not read"], ["fred", "not read"]],
        )
        cluster[2].kill()
        console.see("no, its node is down")
        console.go("trace?topic=orders%2Feu%2F1&user=dora")
        # A node knows the users of another only after it has heard of them. Both answers name the node.
        console.see("was connected to node-3")
        frozen.close()
    assert browser.trouble == []


def test_rows_are_read_written_and_deleted(console, node, connect_client):
    client = connect_client(node)
    client.create("console/table", kind="table")
    client.publish("console/table", {"price": 5}, key="one", ack="stored")
    console.topic("console/table", "rows")
    console.see('{"price":5}')
    console.press("Edit")
    console.write("text", '{"price": 12345678901234567890}')
    console.press("Write")
    console.see('{"price":12345678901234567890}')
    console.expect_focus("Edit one")
    console.press("Write a row")
    console.write("key", "two")
    console.press("Write")
    console.await_rows(2, "one")
    console.expect_focus("Write a row")
    console.press("Delete one")
    console.press("Delete the row")
    console.await_rows(1, "two")
    console.expect_focus("Delete two")
    console.press("Delete two")
    console.press("Delete the row")
    console.see("There are no rows.")
    console.expect_focus("Write a row")


def test_rows_are_paged_and_found(console, node, connect_client):
    client = connect_client(node)
    client.create("console/paged", kind="table")
    for number in range(101):
        client.publish("console/paged", number, key=f"{number:03}", ack="stored" if number == 100 else "accepted")
    console.topic("console/paged", "rows")
    console.await_rows(100, "000")
    console.write("key", "050")
    console.press("Find")
    console.await_rows(1, "050")
    for back in ("Previous", "First"):
        console.press("Next")
        console.await_rows(1, "100")
        console.expect_focus("Previous")
        console.press(back)
        console.await_rows(100, "000")


def test_queue_groups_show_waiting_messages_and_dead_letters(console, node, connect_client):
    client = connect_client(node)
    client.create("console/jobs")
    worker = connect_client(node)
    worker.subscribe("console/jobs", group="printers", ack=True)
    client.publish("console/jobs", {"page": 0})
    worker.ask("ack", ackId=worker.event()["ackId"])
    worker.close()
    for page in range(5):
        client.publish("console/jobs", {"page": page}, ack="stored")
    console.go("groups")
    console.see("printers")
    eventually("5 messages wait", lambda: ["console/jobs", "0", "5", "–"] in [row[1:] for row in console.cells()])
    console.see("printers has no member: start a worker")
    console.see("There are none.")


def test_dead_letters_are_republished_with_their_keys(console, node, connect_client, browser):
    client = connect_client(node)
    client.create("console/poison")
    worker = connect_client(node)
    worker.subscribe("console/poison", group="eaters", ack=True, ackTimeout=100)
    for number in range(3):
        client.publish("console/poison", {"n": number}, key=f"key-{number}", ack="stored")
    letters = "/api/v1/topics/$dead%2Fconsole%2Fpoison"
    eventually("all are dead letters", lambda: node.call("GET", letters)[1].get("data", {}).get("messages") == 3)
    worker.close()
    console.go("groups")
    console.press("Read them")
    console.press("key-1")
    console.press("Publish it again…")
    console.press("Publish it")
    console.see("Published the message")
    console.expect_focus("Publish it again")
    assert [each["key"] for each in client.history("console/poison")][3:] == ["key-1"]
    for _ in range(2):  # the second attempt must not create duplicates
        console.press("Publish all again")
        console.press("Publish them")
        console.see("Published 3 messages")
        browser.until("!document.querySelector('.notice')")
    messages = client.history("console/poison")
    assert sorted(each["key"] for each in messages[4:]) == ["key-0", "key-1", "key-2"]


def test_schedules_are_created_changed_and_removed(console, node, browser):
    node.call("POST", "/api/v1/topics", {"name": "console/beats"})
    console.go("schedules")
    console.press("Create a schedule")
    console.write("name", "Beat")
    console.write("every", "1")
    console.write("unit", "1000")
    console.write("topic", "console/beats")
    console.press("Create")
    console.see("every 1 second")
    eventually("the schedule has fired", lambda: node.get("/api/v1/topics/console/beats")["data"]["messages"] > 0)
    console.press("Edit Beat")
    console.write("every", "2")
    console.write("message", '{"n": 12345678901234567890}')
    console.press("Save")
    console.see("every 2 seconds")
    console.see('{"n":12345678901234567890}')
    console.expect_focus("Edit Beat")
    console.press("Edit Beat")
    console.write("cron", "0 6 * * *")
    console.write("action", "query")
    console.write("sql", "SELECT 1")
    console.press("Save")
    console.see("runs SELECT 1")
    console.see("0 6 * * *")
    console.press("Remove")
    console.press("Remove the schedule")
    console.see("There are no schedules.")
    console.expect_focus("Create a schedule")


def test_a_dead_member_is_shown_and_can_be_forgotten(fresh_three, browser):
    console = Console(browser, fresh_three[0])
    console.see("Everything is in order.")
    fresh_three[2].kill()
    console.see("node-3 is dead.")
    console.press("Forget it")
    console.press("Forget…")
    console.see("for good")
    console.press("Forget the node")
    console.see("node-3 is forgotten.")
    fresh_three.await_members(2)


def test_a_node_is_taken_out(fresh_three, browser):
    console = Console(browser, fresh_three[0])
    console.go("cluster")
    console.press("Take this node out")
    console.press("Leave the cluster")
    console.see("node-1 has left the cluster.")
    eventually("the process ends", lambda: fresh_three[0].process.poll() is not None)
    fresh_three.await_members(2)


def test_nodes_are_drained_and_undrained(fresh_three, connect_client, browser):
    console = Console(browser, fresh_three[0])
    for node in fresh_three.nodes[:2]:
        client = connect_client(node)
        console.go("cluster")
        console.press(f"Drain {node.name}")
        console.see("/readyz fails")
        console.press("Drain the node")
        assert client.expect_close() == 1012
        console.expect_focus(f"Undrain {node.name}")
        console = Console(browser, fresh_three[0])  # a new page can connect to the drained node
        console.see(f"{node.name} is drained and accepts no clients.")
        assert "accepts no messages" not in browser.text()
        console.press("Undrain it")
        console.press(f"Undrain {node.name}")
        console.see("accepts clients again")
        console.expect_focus(f"Drain {node.name}")
        assert node.get("/readyz") == "ready\n"
    assert browser.trouble == []


def test_users_and_roles_are_shown(login_node, browser):
    console = Console(browser, login_node, login_node.token)
    console.go("users")
    console.see("read, write, create, manage on #")
    eventually("the user is listed", lambda: ["ann", "user", "–"] in console.cells())
    console.see("roost user add")
    console.write("prefix", "bob")
    console.press("Find")
    console.see("No user's name begins with this text.")


def test_a_topic_shows_its_subscribers_by_node(three, connect_client, browser, topic):
    connect_client(three[0]).create(topic)
    three.await_equal_vectors()
    connect_client(three[1]).subscribe(topic)
    console = Console(browser, three[0])
    console.topic(topic, "history")
    console.see("1 on node-2")
    console.see("0 on node-3")


def test_a_backup_can_be_restored(console, node, connect_client, browser, tmp_path):
    client = connect_client(node)
    client.create("console/saved")
    client.publish("console/saved", {"n": 1}, ack="stored")
    console.go("cluster")
    # Keeps the file that the page would save, so that the test can read it.
    browser.run(KEEP_BLOB)
    console.press("Download a backup")
    browser.until("window.saved")
    content = browser.run("window.saved.arrayBuffer().then((all) => Array.from(new Uint8Array(all)))")
    with tarfile.open(fileobj=io.BytesIO(bytes(content))) as archive:
        archive.extractall(tmp_path)
    (folder,) = tmp_path.iterdir()
    restored = subprocess.run(
        [BINARY, "restore", folder, tmp_path / "data"], check=False, capture_output=True, text=True
    )
    assert restored.returncode == 0, restored.stderr


def test_users_without_the_right_to_monitor_see_an_explanation(login_node, browser):
    console = Console(browser, login_node)
    console.see("for people who run this cluster")
    console.write("token", "nonsense")
    console.press("Log in")
    console.see("Login failed")
    console.write("token", "")
    console.write("user", "ann")
    console.write("password", "wrong")
    console.press("Log in")
    console.see("is wrong")
    console.write("password", PASSWORD)
    console.press("Log in")
    console.see("monitor")
    console.write("token", token("root", roles=["admin"]))
    console.press("Log in")
    console.see("Everything is in order.")
    console.see("root")
    console.press("Log out")
    console.see("for people who run this cluster")


def test_users_who_may_only_monitor_see_which_topics_are_hidden(tmp_path, connect_client, browser):
    flags = auth_flags(tmp_path, 'roles: {watcher: {monitor: ["#"]}}')
    with Cluster(1, *flags, token=token("root", roles=["admin"])) as cluster:
        connect_client(cluster[0], cluster[0].token).create("console/hidden")
        console = Console(browser, cluster[0], token("olga", roles=["watcher"]))
        console.see("Everything is in order.")
        console.go("topics")
        console.see("No topic that you can read matches.")
        console.go("topics/console%2Fhidden")
        browser.until("document.querySelector('main [role=alert]')?.textContent.includes('PERMISSION_DENIED')")


def test_a_second_login_keeps_the_current_page(guarded, connect_client, browser):
    connect_client(guarded, guarded.token).create("console/stays")
    # The page warns 30 seconds before the token expires, so here immediately. It still has time to load on a busy
    # machine.
    console = Console(browser, guarded, token("root", roles=["admin"], lifetime=30))
    console.see("Your login ends")
    console.go("topics?search=stays")
    console.await_rows(1, "console/stays")
    console.write("token", "nonsense")
    console.press("Log in")
    console.see("Login failed")
    console.write("token", token("other", roles=["admin"]))
    console.press("Log in")
    console.see("other")
    console.await_rows(1, "console/stays")
    browser.until("!document.getElementById('login').open")


def test_a_wrong_login_does_not_disturb_the_first_connection(guarded, browser):
    browser.run_first(HOLD_STATUS)
    console = Console(browser, guarded, guarded.token)
    browser.until("window.release")
    console.press("Log in")
    console.write("token", "nonsense")
    console.press("Log in")
    browser.run("release()")
    console.see("Login failed")
    console.see("Nodes alive")
    console.write("token", token("other", roles=["admin"]))
    console.press("Log in")
    console.see("other")
    console.go("users")
    console.see("read, write, create, manage on #")
    assert browser.trouble == []


@pytest.mark.parametrize(("width", "height"), [(390, 844), (1_280, 800)])
def test_every_section_fits_the_screen_and_names_its_controls(console, node, browser, width, height):
    node.call("POST", "/api/v1/topics", {"name": "console/" + "long" * 50})
    wide = {"name": "onerror=window.pwned=1 " * 3 + str(width), "cron": "0 2 1 1 *", "query": {"sql": "SELECT 1 AS " + "wide" * 20}}
    node.call("POST", "/api/v1/schedules", wide)
    browser.resize(width, height)
    tabs = [f"topics/console%2F{'long' * 50}?tab={tab}" for tab in ("live", "history", "publish", "trace", "settings")]
    for place in SECTIONS + tabs:
        console.go(place)
        browser.until("document.querySelector('main h2') && !document.querySelector('main [aria-busy]')")
        assert browser.run("document.documentElement.scrollWidth <= window.innerWidth"), place
        unnamed = f"{VISIBLE}('input, select, textarea').filter((each) => !each.labels.length && !each.ariaLabel)"
        assert browser.run(f"{unnamed}.map((each) => each.name)") == [], place
        # Each control needs a unique name. Links and buttons may share one, because screen readers announce the
        # difference.
        names = f"{VISIBLE}('main button, main a').map((each) => `${{each.localName}} ${{each.ariaLabel ?? each.textContent}}`)"
        assert browser.run(f"{names}.filter((each, index, all) => all.indexOf(each) !== index)") == [], place
        scrolling = f"{VISIBLE}('#nav, .scroll:has(.mask)').filter((each) => each.scrollWidth > each.clientWidth)"
        assert browser.run(f"{scrolling}.length") == 0, place
        cut = f"{VISIBLE}('main button').filter((each) => each.getBoundingClientRect().right > window.innerWidth)"
        assert browser.run(f"{cut}.map((each) => each.textContent)") == [], place
    assert browser.trouble == []


@pytest.mark.parametrize(("width", "height"), [(390, 844), (1_280, 800)])
def test_a_long_refusal_has_a_wide_line_of_its_own(guarded, connect_client, browser, width, height):
    user = f"refused-{width}"
    with pytest.raises(Refused):
        connect_client(guarded, token(user, roles=["unknown"])).subscribe("orders/" + "europe" * 30)
    browser.resize(width, height)
    console = Console(browser, guarded, guarded.token)
    console.go(f"connections?user={user}")
    console.see("was refused")
    refusal, table, button = browser.run(
        "['td .failed', '.scroll', 'td button'].map((each) => document.querySelector(each).getBoundingClientRect())"
        ".map((box) => box.toJSON())"
    )
    assert refusal["width"] > 0.75 * table["width"]
    assert refusal["right"] <= table["right"] <= width
    assert refusal["top"] >= button["bottom"]
    assert browser.run("((table) => table.scrollWidth <= table.clientWidth)(document.querySelector('.scroll'))")


def test_the_skip_link_keeps_the_section(console, browser):
    console.go("sql")
    console.see("One SELECT")
    console.press("Skip to the content")
    assert browser.run("[location.hash, document.activeElement.id]") == ["#/sql", "content"]


def test_the_whole_console_can_be_used_without_a_mouse(console, browser):
    console.see("Everything is in order.")
    seen = set()
    for _ in range(12):
        browser.key("Tab")
        seen.add(browser.run("document.activeElement.textContent"))
    assert {"Skip to the content", "Topics", "Queue groups", "Cluster"} <= seen

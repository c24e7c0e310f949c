"""Tests the JavaScript client as users install it: the npm package, and its React hooks in a browser."""

import gzip
import json
import shutil
import subprocess

import pytest

from cluster import LIMIT, ROOT, eventually
from javascript import FIXTURES, MODULES, Program, needs_chromium, needs_node, needs_react

# The size in bytes that the client's README states: bundled and minified by esbuild with its default settings.
SIZE_LIMIT = 21_604
# The limit for the compressed bundle: see Decisions/ClientSize.md in the documentation.
GZIP_LIMIT = 10_000

needs_esbuild = pytest.mark.skipif(shutil.which("esbuild") is None, reason="esbuild is missing (Debian: esbuild)")
needs_typescript = pytest.mark.skipif(
    not (shutil.which("tsc") and (MODULES / "@types/react").exists()),
    reason="TypeScript or React's types are missing (Debian: node-typescript, node-react)",
)
needs_npm = pytest.mark.skipif(shutil.which("npm") is None, reason="npm is missing (Debian: npm)")

PAGE = """<!doctype html>
<div id="root"></div>
<script src="react.js"></script>
<script src="react-dom.js"></script>
<script type="importmap">{"imports": {"react": "./react-module.js", "roost-client": "./package/roost.js",
  "roost-client/react": "./package/react.js"}}</script>
<script type="module">
import { Roost } from "roost-client";
import { usePresence, useTopic } from "roost-client/react";
const [node, ...topics] = %s;
const roost = new Roost({ nodes: node });
window.roost = roost;
const make = React.createElement;
window.renders = []; // what each render showed
window.heard = [];
function Room({ topic }) {
  const onEvent = (event) => heard.push(event.data);
  const { events, isLive, error } = useTopic(roost, topic, { since: { last: 10 }, onEvent });
  const { members, setTyping } = usePresence(roost, topic, { name: "Ann" });
  window.setTyping = setTyping;
  const names = members.map((member) => member.state?.name ?? "?");
  renders.push([topic, ...events.map((event) => event.topic)]);
  return make("p", null, JSON.stringify([isLive, events.map((event) => event.data), names, error?.code]));
}
const root = ReactDOM.createRoot(document.getElementById("root"));
window.enter = (topic) => root.render(make(React.StrictMode, null, make(Room, { topic })));
window.leave = () => root.render(null);
enter(topics[0]);
</script>
"""
REACT_MODULE = "export const { useEffect, useRef, useState } = window.React;"


@pytest.fixture(scope="module")
def package(tmp_path_factory):
    """The unpacked package."""
    folder = tmp_path_factory.mktemp("package")
    command = ["npm", "pack", "--offline", "--pack-destination", str(folder), str(ROOT / "Sources/Clients/JavaScript")]
    subprocess.run(command, check=True, capture_output=True, timeout=LIMIT, cwd=folder)
    subprocess.run(["tar", "-x", "-f", next(folder.glob("*.tgz"))], check=True, cwd=folder)
    return folder / "package"


@needs_esbuild
def test_the_client_stays_small():
    command = ["esbuild", "--bundle", "--format=esm", "--minify", str(ROOT / "Sources/Clients/JavaScript/roost.js")]
    bundle = subprocess.run(command, check=True, capture_output=True, timeout=LIMIT).stdout
    assert 10_000 < len(bundle) <= SIZE_LIMIT
    assert len(gzip.compress(bundle)) < GZIP_LIMIT


@needs_npm
def test_the_package_contains_all_files_that_it_exports(package):
    described = json.loads((package / "package.json").read_text())
    entries = [path for entry in described["exports"].values() if isinstance(entry, dict) for path in entry.values()]
    assert len(entries) == 4
    for name in [*entries, "README.md", "LICENSE"]:
        assert (package / name).is_file(), name


@needs_npm
@needs_typescript
def test_a_strict_typescript_project_uses_the_package(package, tmp_path):
    shutil.copytree(package, tmp_path / "node_modules/roost-client")
    (tmp_path / "node_modules/@types").symlink_to(MODULES / "@types")
    (tmp_path / "package.json").write_text('{"type": "module"}')
    shutil.copy(FIXTURES / "usage.tsx", tmp_path)
    options = {
        "strict": True, "exactOptionalPropertyTypes": True, "noUncheckedIndexedAccess": True, "noUnusedLocals": True,
        "noEmit": True, "module": "node16", "target": "es2022", "lib": ["es2022", "dom"], "jsx": "react-jsx", "types": ["react"],
    }  # fmt: skip
    (tmp_path / "tsconfig.json").write_text(json.dumps({"compilerOptions": options, "files": ["usage.tsx"]}))
    checked = subprocess.run(["tsc", "-p", str(tmp_path)], capture_output=True, text=True, timeout=4 * LIMIT)
    # Debian's types for React refer to packages that Debian does not have.
    assert [line for line in checked.stdout.splitlines() if "/@types/react/" not in line] == []


@needs_npm
@needs_node
@needs_esbuild
@pytest.mark.parametrize("platform", ["browser", "node"])
def test_a_bundler_accepts_the_package_without_warnings(package, node, tmp_path, platform):
    shutil.copytree(package, tmp_path / "node_modules/roost-client")
    (tmp_path / "node_modules/ws").symlink_to(MODULES / "ws")
    (tmp_path / "entry.js").write_text(f"""
        import {{ Roost }} from "roost-client";
        const roost = new Roost({json.dumps(node.url)});
        roost.ping().then(() => roost.close());
    """)
    bundle = tmp_path / "bundle.mjs"
    command = ["esbuild", "--bundle", "--format=esm", f"--platform={platform}", f"--outfile={bundle}", "--log-level=warning"]
    bundled = subprocess.run([*command, str(tmp_path / "entry.js")], capture_output=True, text=True, timeout=LIMIT)
    assert (bundled.returncode, bundled.stderr) == (0, "")
    assert "permessage-deflate" not in bundle.read_text(), "the bundle must not contain the package ws"
    ended = subprocess.run(["node", str(bundle)], capture_output=True, text=True, timeout=LIMIT)
    assert (ended.returncode, ended.stdout + ended.stderr) == (0, "")


@needs_npm
@needs_node
def test_node_without_websocket_uses_the_package_ws_or_reports_that_it_is_missing(node, package, tmp_path):
    modules = tmp_path / "node_modules"
    shutil.copytree(package, modules / "roost-client")
    (tmp_path / "first.mjs").write_text("""
        delete globalThis.WebSocket; // as before Node 22
        const { Roost } = await import("roost-client");
        const roost = new Roost(process.argv[2]);
        console.log(await roost.ping().then(() => "connected", (error) => `${error.code}: ${error.message}`));
        roost.close();
    """)

    def run():
        command = ["node", str(tmp_path / "first.mjs"), node.url]
        return subprocess.run(command, check=True, capture_output=True, text=True, timeout=LIMIT).stdout

    output = run()
    assert output.startswith("NOT_SUPPORTED: ") and "npm install ws" in output
    (modules / "ws").symlink_to(MODULES / "ws")
    assert run() == "connected\n"


@needs_npm
@needs_node
def test_node_runs_the_package(node, package, topic):
    source = "await roost.createTopic(topic); say('published', (await roost.publish(topic, 1)).offset);"
    program = Program("script.mjs", package, node.url, topic, "", text=source)
    try:
        assert program.until("published") == [1]
    finally:
        program.end()


@pytest.fixture
def room(package, browser, tmp_path):
    """Opens a page with a component that uses the hooks. See PAGE."""

    def open_room(node, *topics):
        for name in ("react", "react-dom"):
            shutil.copy(MODULES / name / "umd" / f"{name}.development.js", tmp_path / f"{name}.js")
        shutil.copytree(package, tmp_path / "package")
        (tmp_path / "react-module.js").write_text(REACT_MODULE)
        (tmp_path / "index.html").write_text(PAGE % json.dumps([node.url, *topics]))
        browser.open_folder(tmp_path)

    return open_room


def shows(browser, *values):
    """Waits until the component shows these values: whether it is live, the messages, the members and the error
    code."""
    wanted = json.dumps([*values, None][:4], separators=(",", ":"))
    browser.until(f"document.getElementById('root').textContent === {json.dumps(wanted)}")


@needs_npm
@needs_chromium
@needs_react
def test_react_hooks_follow_a_topic_while_they_are_mounted(node, room, connect_client, browser, topic):
    other = connect_client(node)
    other.create(topic)
    other.publish(topic, "before")
    room(node, topic)
    shows(browser, True, ["before"], ["Ann"])
    other.publish(topic, "after")
    shows(browser, True, ["before", "after"], ["Ann"])
    assert browser.run("heard") == ["before", "after"], "no duplicates, although React mounts the component twice"
    browser.run("leave()")
    eventually("no member is left", lambda: other.ask("presence", topicName=topic)["count"] == 0)
    other.publish(topic, "later")
    browser.run(f"enter({json.dumps(topic)})")
    shows(browser, True, ["before", "after", "later"], ["Ann"])
    assert browser.trouble == []


@needs_npm
@needs_chromium
@needs_react
def test_react_hooks_switch_topics_without_leaving_anything_behind(node, room, connect_client, browser, topic):
    other = connect_client(node)
    topics = [topic, f"{topic}/next"]
    for each in topics:
        other.create(each)
        other.publish(each, each)
    room(node, topic)
    shows(browser, True, [topic], ["Ann"])
    browser.run(f"enter({json.dumps(topics[1])})")
    shows(browser, True, [topics[1]], ["Ann"])
    eventually("the first topic has no members", lambda: other.ask("presence", topicName=topic)["count"] == 0)
    assert browser.run("renders.filter(([topic, ...of]) => of.some((each) => each !== topic))") == []
    browser.run("enter(null)")  # no topic yet: React does not allow a hook to be skipped
    shows(browser, False, [], [])
    browser.run(f"enter({json.dumps(topic + '/missing')})")
    shows(browser, False, [], [], "TOPIC_NOT_FOUND")
    browser.run(f"enter({json.dumps(topic)})")
    shows(browser, True, [topic], ["Ann"])
    assert browser.trouble == []


@needs_npm
@needs_chromium
@needs_react
def test_react_hooks_set_the_state_despite_late_replies_and_refusals(node, room, connect_client, browser, topic):
    other = connect_client(node)
    slow, last = f"{topic}/slow", f"{topic}/last"
    for each in (topic, slow, last):
        other.create(each)
    other.publish(last, "last")
    room(node, topic)
    shows(browser, True, [], ["Ann"])
    # The subscriptions to the slow topic complete right after the presence subscription to the last topic.
    browser.run("""{
        const subscribe = roost.subscribe.bind(roost);
        window.held = [];
        roost.subscribe = async (topic, options) => {
          const subscription = await subscribe(topic, options);
          if (topic.endsWith("/slow")) await new Promise((resolve) => held.push(resolve));
          else if (options.onPresence) held.forEach((resolve) => resolve());
          return subscription;
        };
    }""")
    browser.run(f"enter({json.dumps(slow)})")
    browser.until("held.length === 2")
    browser.run(f"enter({json.dumps(last)})")
    shows(browser, True, ["last"], ["Ann"])
    browser.run("void (roost.setPresence = async () => { delete roost.setPresence; throw { code: 'INTERNAL_ERROR' } })")
    browser.run(f"enter({json.dumps(topic)})")
    shows(browser, True, [], ["Ann"])


@needs_npm
@needs_chromium
@needs_react
def test_a_react_component_reports_typing(node, room, connect_client, browser, topic):
    other = connect_client(node)
    other.create(topic)
    room(node, topic)
    shows(browser, True, [], ["Ann"])
    other.subscribe(topic, presence=True)
    for is_typing, event in (("true", "start"), ("false", "stop")):
        browser.run(f"setTyping({is_typing})")
        while (frame := other.other())["type"] != "typing":
            pass
        assert frame["event"] == event

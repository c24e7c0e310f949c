"""Counts the tests of several runs, and prints which failed, why, and how to run each one alone.

It reads the event stream of Swift Testing, the JUnit report of pytest, and the log of the compiler. The result of each
run is a line in .build/tally.jsonl until `conclude` prints the summary."""

import json
import re
import shlex
import sys
import xml.etree.ElementTree as xml
from pathlib import Path

STATE = Path(".build/tally.jsonl")
# The maximum length of a reason in characters. The log has the complete text.
REASON_LIMIT = 240
# If a process crashes, this many of its running tests are named.
RUNNING_SHOWN = 5


def one_line(text):
    """Joins the lines of a text, and shortens it if necessary."""
    words = " ".join(text.split())
    return words if len(words) <= REASON_LIMIT else words[: REASON_LIMIT - 1] + "…"


def failure(name, reason, command):
    return {"name": name, "reason": one_line(reason), "command": command}


def read(path):
    path = Path(path)
    return path.read_text(errors="replace") if path.exists() else ""


# MARK: Swift Testing


def swift_command(*identifiers):
    """The command that runs only these tests. An identifier is
    `Target.Suite/function(labels:)/File.swift:line:column`."""
    chosen = "|".join(re.escape(each.split("(")[0]) + r"\(" for each in identifiers)
    return f"swift test -c release --skip-build --filter {shlex.quote(chosen)}"


def swift(name, arguments, events, log, code):
    """The result of a run of `swift test`. `name` identifies the run; `arguments` are those that selected its tests."""
    tests, reasons, open_ones, passed, has_ended = {}, {}, [], 0, False
    for line in read(events).splitlines():
        try:
            record = json.loads(line)
        except json.JSONDecodeError:
            continue  # incomplete, because the process crashed
        payload = record["payload"]
        if record["kind"] == "test":
            if payload["kind"] == "function":
                tests[payload["id"]] = payload.get("displayName") or payload["name"]
            continue
        kind, test = payload["kind"], payload.get("testID")
        if kind == "runEnded":
            has_ended = True
        elif kind == "issueRecorded" and payload["issue"].get("isFailure", True):
            place = payload["issue"].get("sourceLocation")
            where = f"{place['fileID'].split('/')[-1]}:{place['line']}: " if place else ""
            reasons.setdefault(test, where + "; ".join(message["text"] for message in payload["messages"]))
        elif test in tests and kind == "testStarted":
            open_ones.append(test)
        elif test in tests and kind == "testEnded":
            open_ones.remove(test)
            passed += test not in reasons
    whole = f"swift test -c release --skip-build {arguments}"
    failures = [
        failure(f"{test.split('.')[0]}: {tests[test]}", reason, swift_command(test))
        if test in tests
        else failure(name, reason, whole)
        for test, reason in reasons.items()
    ]
    if not has_ended:
        fatal = re.search(r"^.*(?:Fatal error|Precondition failed|Assertion failed).*$", read(log), re.MULTILINE)
        reason = f"the process ended with code {code}: {fatal[0] if fatal else 'see ' + str(log)}"
        running = [test for test in open_ones if test not in reasons]
        if running:  # one of them has probably crashed the process
            names = ", ".join(tests[test] for test in running[:RUNNING_SHOWN])
            more = f" and {len(running) - RUNNING_SHOWN} more" if len(running) > RUNNING_SHOWN else ""
            failures.append(failure(f"{name}: {names}{more}", reason, swift_command(*running[:RUNNING_SHOWN])))
        elif not failures:
            failures.append(failure(name, reason, whole))
    elif not passed and not failures:
        failures.append(failure(name, "no test ran", whole))
    elif code != 0 and not failures:
        failures.append(failure(name, f"ended with code {code}, though no test failed: see {log}", whole))
    return passed, failures


# MARK: pytest


def pytest(name, report, log, code):
    """The result of a run of pytest. If the user's arguments select no test (exit code 5), this is no failure."""
    if code == 5:
        return 0, []
    whole = "Tools/test end-to-end"
    try:
        cases = list(xml.parse(report).getroot().iter("testcase"))
    except (OSError, xml.ParseError):
        said = [line for line in read(log).splitlines() if line.strip()]
        return 0, [failure(name, f"ended with code {code} and no report: {said[-1] if said else ''}", whole)]
    passed, failures = 0, {}
    for case in cases:
        place = case.get("file", "")
        is_file = not case.get("classname")  # the file could not be imported
        identifier = place if is_file else f"{place}::{case.get('name')}"
        found = next((each for each in case if each.tag in ("failure", "error")), None)
        if found is None:
            passed += all(each.tag != "skipped" for each in case)
        elif identifier not in failures:
            reason = found.get("message", "")
            if is_file:
                reason = "cannot be read: " + (re.findall(r"^E +(.*)", found.text or "", re.MULTILINE) or [reason])[-1]
            command = f"{whole} -n 0 {shlex.quote(identifier)}"
            failures[identifier] = failure(identifier.removeprefix("Tests/EndToEnd/"), reason, command)
    failures = list(failures.values())
    if "INTERNALERROR" in read(log):
        failures.append(failure(name, f"pytest crashed, and the remaining tests did not run: see {log}", whole))
    elif not passed and not failures and not cases:
        failures.append(failure(name, "no test ran", whole))
    elif code != 0 and not failures:
        failures.append(failure(name, f"ended with code {code}, though no test failed: see {log}", whole))
    return passed, failures


# MARK: the build


def build(name, log):
    """The compiler errors of a failed build, without duplicates."""
    said, command = read(log), "Tools/test swift"
    errors = dict.fromkeys(re.findall(r"^(\S+:\d+:\d+): error: (.*)$", said, re.MULTILINE))
    if not errors:
        errors = {(name, each): None for each in re.findall(r"^(?:error|fatal): (.*)$", said, re.MULTILINE)}
    errors = errors or {(name, f"see {log}"): None}
    return 0, [failure(place.removeprefix(f"{Path.cwd()}/"), error, command) for place, error in errors]


# MARK: the summary


def summary(runs):
    """The last lines of the output, and whether all tests passed."""
    passed = sum(run["passed"] for run in runs)
    failures = [each for run in runs for each in run["failures"]]
    if not passed and not failures:
        failures = [failure("Tools/test", "no test ran", "Tools/test")]
    lines = []
    if failures:
        lines = ["", "Failed tests, each with the reason and the command that runs it alone:"]
        for each in failures:
            lines += ["", f"  {each['name']}", f"    {each['reason']}", f"    $ {each['command']}"]
        lines.append("")
    return [*lines, f"{passed} passed, {len(failures)} failed"], not failures


def main(kind, *arguments):
    if kind == "begin":
        STATE.parent.mkdir(exist_ok=True)
        STATE.write_text("")
    elif kind == "conclude":
        lines, is_well = summary([json.loads(line) for line in read(STATE).splitlines()])
        print("\n".join(lines))
        sys.exit(not is_well)
    else:
        *words, last = arguments
        passed, failures = build(*words, last) if kind == "build" else READERS[kind](*words, int(last))
        with STATE.open("a") as state:
            state.write(json.dumps({"passed": passed, "failures": failures}) + "\n")


READERS = {"swift": swift, "pytest": pytest}

if __name__ == "__main__":
    main(*sys.argv[1:])

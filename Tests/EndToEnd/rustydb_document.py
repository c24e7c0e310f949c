"""The JSON examples from RustyDB's own documentation, unchanged."""

import json
import re

from javascript import FIXTURES

DOCUMENT = (FIXTURES / "rustydb-websocket-integration.md").read_text()

# JSON blocks in the document that only describe the format of messages. Their `type` lists all possible values.
NOT_MESSAGES = ["query|subscribe|unsubscribe|ping|auth", "data|error|pong|auth_success|auth_error"]


def examples():
    """All examples that are messages, in the order of the document."""
    blocks = (json.loads(each) for each in re.findall(r"```json\n(.*?)```", DOCUMENT, re.DOTALL))
    return [each for each in blocks if each.get("type") not in NOT_MESSAGES]


def javascript_messages():
    """The messages that the document's JavaScript sends, in order, with their placeholders."""
    found = []
    for text in re.findall(r"JSON\.stringify\(\{(.*?)\}\)\)", DOCUMENT, re.DOTALL):
        # Converts JavaScript objects to JSON: adds quotes to keys, and replaces apostrophes.
        text = "{" + text + "}"
        if "new Date()" in text:
            text = text.replace("new Date().toISOString()", '"2025-12-13T10:30:00.000Z"')
        text = re.sub(r"//.*", "", text)
        text = re.sub(r"([{,]\s*)(\w+):", r'\1"\2":', text).replace("'", '"')
        text = re.sub(r",(\s*[}\]])", r"\1", text)
        try:
            found.append(json.loads(text))
        except json.JSONDecodeError:
            found.append(text)
    return found

"""Converts configured and discovered node addresses to WebSocket URLs."""

from __future__ import annotations

import re
from typing import Any
from urllib.parse import SplitResult, urlsplit

from .errors import RoostError

SCHEMES = {"ws": "ws", "wss": "wss", "http": "ws", "https": "wss"}
DEFAULT_PORTS = {"ws": 80, "wss": 443}
EXAMPLE = "ws://127.0.0.1:6336"


def endpoint_url(address: str) -> str:
    """The URL of a node's WebSocket endpoint: `http` becomes `ws`, and `/live` is appended to the path."""
    if not isinstance(address, str):
        raise RoostError("INVALID_MESSAGE", f"{address!r} is not a string such as {EXAMPLE!r}.")
    try:
        parts = urlsplit(address if "://" in address else f"ws://{address}")
        scheme, port = SCHEMES[parts.scheme], parts.port
    except (KeyError, ValueError):
        parts, scheme, port = SplitResult("", "", "", "", ""), "", None
    if not parts.hostname:
        raise RoostError("INVALID_MESSAGE", _invalid_address_message(address))
    credentials, at, _ = parts.netloc.rpartition("@")
    host = f"[{parts.hostname}]" if ":" in parts.hostname else parts.hostname
    host_and_port = host if port in (None, DEFAULT_PORTS[scheme]) else f"{host}:{port}"
    path = parts.path if parts.path.endswith("/live") else parts.path.rstrip("/") + "/live"
    return SplitResult(scheme, credentials + at + host_and_port, path, parts.query, "").geturl()


def _invalid_address_message(address: str) -> str:
    """Returns the error message for an invalid address."""
    scheme, separator, _ = address.partition("://")
    if separator and scheme not in SCHEMES:
        return f"{address!r} begins with {scheme + separator!r}: use 'ws://', or 'wss://' for TLS."
    return f"{address!r} is not an address such as {EXAMPLE!r}."


def _scope_of(host: str) -> str:
    """Returns a host's scope: this machine, a private network (RFC 1918, RFC 4193), or anywhere."""
    if re.match(r"localhost$|127\.|::1$", host):
        return "machine"
    private = r"10\.|192\.168\.|169\.254\.|172\.(1[6-9]|2\d|3[01])\.|f[cde][0-9a-f]*:"
    return "network" if re.match(private, host) else "anywhere"


def member_urls(members: list[dict[str, Any]], url: str) -> list[str]:
    """
    Returns the URLs of the cluster's nodes that this client can probably reach. `url` is the address of the current
    node.

    - If `url` is a public address, private addresses are left out.
    - If the path of `url` is not `/live`, the client is behind a proxy, and the result is empty.
    """
    current = urlsplit(url)
    if current.path != "/live":
        return []
    current_host = current.hostname or ""
    found = []
    for member in members:
        address = member.get("tlsListen" if current.scheme == "wss" else "listen")
        if not address or member.get("state") == "left":
            continue
        any_address = re.match(r"(0\.0\.0\.0|\[::\])(?=:)", address)
        if any_address:
            address = (f"[{current_host}]" if ":" in current_host else current_host) + address[any_address.end() :]
        try:
            member_url = endpoint_url(f"{current.scheme}://{address}")
        except RoostError:  # the node advertises an invalid address
            continue
        scope = _scope_of(urlsplit(member_url).hostname or "")
        if scope in ("anywhere", _scope_of(current_host)):
            found.append(member_url)
    # If `url` is a private address that matches no node, assume that it is a load balancer.
    if _scope_of(current_host) == "network" and all(urlsplit(each).netloc != current.netloc for each in found):
        return []
    return found

"""Converts configured and discovered node addresses to WebSocket URLs."""

from __future__ import annotations

import re
from typing import Any
from urllib.parse import SplitResult, urlsplit

from .errors import RoostError

SCHEMES = {"ws": "ws", "wss": "wss", "http": "ws", "https": "wss"}
DEFAULT_PORTS = {"ws": 80, "wss": 443}
EXAMPLE = "ws://127.0.0.1:6336"


def live_url(address: str) -> str:
    """The URL of a node's WebSocket endpoint: `http` becomes `ws`, and `/live` is appended to the path."""
    if not isinstance(address, str):
        raise RoostError("INVALID_MESSAGE", f"{address!r} is not a string such as {EXAMPLE!r}.")
    try:
        parts = urlsplit(address if "://" in address else f"ws://{address}")
        scheme, port = SCHEMES[parts.scheme], parts.port
    except (KeyError, ValueError):
        parts, scheme, port = SplitResult("", "", "", "", ""), "", None
    if not parts.hostname:
        raise RoostError("INVALID_MESSAGE", _trouble(address))
    credentials, at, _ = parts.netloc.rpartition("@")
    host = f"[{parts.hostname}]" if ":" in parts.hostname else parts.hostname
    place = host if port in (None, DEFAULT_PORTS[scheme]) else f"{host}:{port}"
    path = parts.path if parts.path.endswith("/live") else parts.path.rstrip("/") + "/live"
    return SplitResult(scheme, credentials + at + place, path, parts.query, "").geturl()


def _trouble(address: str) -> str:
    """Returns the error message for an invalid address."""
    scheme, separator, _ = address.partition("://")
    if separator and scheme not in SCHEMES:
        return f"{address!r} begins with {scheme + separator!r}: use 'ws://', or 'wss://' for TLS."
    return f"{address!r} is not an address such as {EXAMPLE!r}."


def _reach(host: str) -> str:
    """Returns a host's scope: this machine, a private network (RFC 1918, RFC 4193), or anywhere."""
    if re.match(r"localhost$|127\.|::1$", host):
        return "machine"
    private = r"10\.|192\.168\.|169\.254\.|172\.(1[6-9]|2\d|3[01])\.|f[cde][0-9a-f]*:"
    return "network" if re.match(private, host) else "anywhere"


def member_urls(members: list[dict[str, Any]], url: str) -> list[str]:
    """
    Returns the URLs of the nodes that a client connected to `url` can probably reach. If `url` is public, private
    addresses are left out. If `url` has a path prefix, it points to a proxy, so the result is empty.
    """
    own = urlsplit(url)
    if own.path != "/live":
        return []
    own_host = own.hostname or ""
    found = []
    for member in members:
        address = member.get("tlsListen" if own.scheme == "wss" else "listen")
        if not address or member.get("state") == "left":
            continue
        any_address = re.match(r"(0\.0\.0\.0|\[::\])(?=:)", address)
        if any_address:
            address = (f"[{own_host}]" if ":" in own_host else own_host) + address[any_address.end() :]
        try:
            member_url = live_url(f"{own.scheme}://{address}")
        except RoostError:  # the node advertises an invalid address
            continue
        reach = _reach(urlsplit(member_url).hostname or "")
        if reach in ("anywhere", _reach(own_host)):
            found.append(member_url)
    # If `url` is a private address that matches no node, assume that it is a load balancer.
    if _reach(own_host) == "network" and all(urlsplit(each).netloc != own.netloc for each in found):
        return []
    return found

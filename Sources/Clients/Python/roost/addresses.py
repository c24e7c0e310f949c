"""Addresses of nodes: as callers write them, and as nodes list each other."""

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
        raise RoostError("INVALID_MESSAGE", f"{address!r} is no address: write a text such as {EXAMPLE!r}.")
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
    """What is wrong with an address, and what would be right."""
    scheme, separator, _ = address.partition("://")
    if separator and scheme not in SCHEMES:
        return f"{address!r} begins with {scheme + separator!r}: write 'ws://', or 'wss://' for TLS."
    return f"{address!r} is no address of a node, such as {EXAMPLE!r}."


def _reach(host: str) -> str:
    """From where a host can be reached: this machine, a private network (RFC 1918, RFC 4193), or anywhere."""
    if re.match(r"localhost$|127\.|::1$", host):
        return "machine"
    private = r"10\.|192\.168\.|169\.254\.|172\.(1[6-9]|2\d|3[01])\.|f[cde][0-9a-f]*:"
    return "network" if re.match(private, host) else "anywhere"


def member_urls(members: list[dict[str, Any]], url: str) -> list[str]:
    """
    The URLs of a cluster's members, as far as a client that reached one of them at `url` can reach the others. A client
    that came by a public name cannot reach private addresses. Behind a path there is a proxy, so nothing is returned.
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
        except RoostError:  # a node was told a wrong name of itself
            continue
        reach = _reach(urlsplit(member_url).hostname or "")
        if reach in ("anywhere", _reach(own_host)):
            found.append(member_url)
    # A private address that belongs to no member is that of a load balancer.
    if _reach(own_host) == "network" and all(urlsplit(each).netloc != own.netloc for each in found):
        return []
    return found

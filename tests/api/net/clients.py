"""Builds raw HTTP requests, and opens TLS connections to a test server."""

from __future__ import annotations

import ssl
from pathlib import Path

from tests.support.api.serving import Client, Server


def get(key: str = "k", *lines: str) -> bytes:
    """Return a plain GET."""
    return request("GET", f"/kv/{key}", *lines)


def put(key: str, value: bytes, *lines: str) -> bytes:
    """Return a plain PUT."""
    return request("PUT", f"/kv/{key}", f"Content-Length: {len(value)}", *lines) + value


def request(method: str, target: str, *lines: str) -> bytes:
    """Return the head of a request."""
    return "\r\n".join([f"{method} {target} HTTP/1.1", "Host: h", *lines, "", ""]).encode("latin-1")


def client_context(directory: Path) -> ssl.SSLContext:
    """Return a client context that trusts the CA and verifies host names."""
    return ssl.create_default_context(cafile=directory / "ca.crt")


def connect(server: Server, context: ssl.SSLContext) -> Client:
    """Return a client with a TLS connection."""
    client = server.client()
    client.sock = context.wrap_socket(client.sock, server_hostname="localhost")
    return client

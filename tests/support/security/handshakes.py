"""Captures a ClientHello, and the error of loading credentials."""

from __future__ import annotations

import ssl
from contextlib import suppress

import pytest

from anchor.security.credentials import BadCredentials, load
from anchor.settings import CredentialFiles


def hello_of(curve: str, version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3) -> bytes:
    """Return the ClientHello of a client that prefers this curve."""
    context = ssl.create_default_context()
    context.maximum_version = version
    if curve != "X25519":  # OpenSSL's default, which not every Python can select by name
        context.set_ecdh_curve(curve)
    outgoing = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="localhost").do_handshake()
    return outgoing.read()


def load_error(files: CredentialFiles, node_id: str = "node1") -> str:
    """Load invalid files and return the one-line error."""
    with pytest.raises(BadCredentials) as caught:
        load(files, node_id)
    text = str(caught.value)
    assert "\n" not in text
    return text

"""Parses as much of a TLS ClientHello (RFC 8446 §4.1.2) as is needed to choose a curve.

A Python ``SSLContext`` supports one curve. With the wrong one, a TLS 1.3 client must retry.
"""

from __future__ import annotations

_BEFORE_SESSION = 43  # record header, handshake header, version and 32 random bytes
_GROUPS, _SHARES = 10, 51  # the extensions supported_groups and key_share
_X25519 = b"\x00\x1d"
# How a key share starts: the group, the key length and, for P-256, the point format.
_SHARE_OF_X25519, _SHARE_OF_P256 = b"\x00\x1d\x00\x20", b"\x00\x17\x00\x41\x04"


def prefers_x25519(hello: bytes) -> bool:
    """Return whether the client sent an X25519 key share, or must retry anyway and supports it.

    Always False for TLS 1.2, where OpenSSL accepts a client certificate only on the server's curve.
    """
    if _SHARE_OF_X25519 in hello:
        return True
    if _SHARE_OF_P256 in hello:
        return False
    extensions = _extensions(hello)
    groups = extensions.get(_GROUPS, b"")
    return _SHARES in extensions and _X25519 in (
        groups[at : at + 2] for at in range(2, len(groups), 2)
    )


def _extensions(hello: bytes) -> dict[int, bytes]:
    """Return the extensions received so far, by type. OpenSSL reports malformed input later."""
    at = _BEFORE_SESSION
    for size_bytes in (1, 2, 1):  # session id, cipher suites, compression methods
        at += size_bytes + int.from_bytes(hello[at : at + size_bytes])
    at += 2
    found = {}
    while at + 4 <= len(hello):
        end = at + 4 + int.from_bytes(hello[at + 2 : at + 4])
        found[int.from_bytes(hello[at : at + 2])] = hello[at + 4 : end]
        at = end
    return found

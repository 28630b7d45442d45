"""Parses as much of a TLS ClientHello (RFC 8446 §4.1.2) as is needed to choose a curve.

A Python ``SSLContext`` supports one curve. With the wrong one, a TLS 1.3 client must retry.
"""

from __future__ import annotations

_SESSION_ID_OFFSET = 43  # record header, handshake header, version and 32 random bytes
_GROUPS, _KEY_SHARE = 10, 51  # the extensions supported_groups and key_share
_X25519 = b"\x00\x1d"
# How a key share starts: the group, the key length and, for P-256, the point format.
_X25519_SHARE, _P256_SHARE = b"\x00\x1d\x00\x20", b"\x00\x17\x00\x41\x04"


def prefers_x25519(hello: bytes) -> bool:
    """Return whether the client sent an X25519 key share, or must retry anyway and supports it.

    Always False for TLS 1.2, where OpenSSL accepts a client certificate only on the server's curve.
    """
    if _X25519_SHARE in hello:
        return True
    if _P256_SHARE in hello:
        return False
    extensions = _extensions(hello)
    groups = extensions.get(_GROUPS, b"")
    return _KEY_SHARE in extensions and _X25519 in (
        groups[offset : offset + 2] for offset in range(2, len(groups), 2)
    )


def _extensions(hello: bytes) -> dict[int, bytes]:
    """Return the extensions received so far, by type. OpenSSL reports malformed input later."""
    offset = _SESSION_ID_OFFSET
    for size_bytes in (1, 2, 1):  # session id, cipher suites, compression methods
        offset += size_bytes + int.from_bytes(hello[offset : offset + size_bytes])
    offset += 2
    extensions = {}
    while offset + 4 <= len(hello):
        end = offset + 4 + int.from_bytes(hello[offset + 2 : offset + 4])
        extensions[int.from_bytes(hello[offset : offset + 2])] = hello[offset + 4 : end]
        offset = end
    return extensions

"""What a client begins with, as far as the choice of a curve needs it (RFC 8446 §4.1.2).

Python's contexts have one curve each. With the wrong one a client of TLS 1.3 has to begin again.
"""

from __future__ import annotations

_BEFORE_SESSION = 43  # a record's head, a message's head, a version and 32 random bytes
_GROUPS, _SHARES = 10, 51  # extensions: what it knows, and what it has begun with
_X25519 = b"\x00\x1d"
# What it has begun with: the group, the length of the key, and how one on P-256 begins.
_SHARE_OF_X25519, _SHARE_OF_P256 = b"\x00\x1d\x00\x20", b"\x00\x17\x00\x41\x04"


def prefers_x25519(hello: bytes) -> bool:
    """Whether it has begun with X25519, or has to begin again whatever we choose, and can do that.

    Never with TLS 1.2: there OpenSSL takes a client's certificate only if its key is on our curve.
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
    """Give those that have come; OpenSSL will say what is wrong with the rest."""
    at = _BEFORE_SESSION
    for size_bytes in (1, 2, 1):  # the session, the ciphers, ways to compress
        at += size_bytes + int.from_bytes(hello[at : at + size_bytes])
    at += 2
    found = {}
    while at + 4 <= len(hello):
        end = at + 4 + int.from_bytes(hello[at + 2 : at + 4])
        found[int.from_bytes(hello[at : at + 2])] = hello[at + 4 : end]
        at = end
    return found

"""Password hashes (scrypt, RFC 7914) and login tokens, for clients that use passwords.

A login token is valid for one to two days and is not stored. It is an HMAC of the user name and
password hash under a key that all members share and rotate daily.
"""

from __future__ import annotations

import hashlib
import hmac
import secrets
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

LOGIN_BEGINS = b"login_"
_COST, _BLOCKS, _PARALLEL = 1 << 14, 8, 1  # 16 MiB and about 50 ms
_SALT_BYTES = 16


def kept_of(password: str) -> str:
    """Return a salted hash of the password. This is slow; call it in a thread."""
    salt = secrets.token_bytes(_SALT_BYTES)
    return f"{salt.hex()}${_digest(password, salt).hex()}"


def fits(password: str, kept: str) -> bool:
    """Check a password, taking the same time if there is no hash. Call it in a thread."""
    salt, _, digest = (kept or f"{'0' * 2 * _SALT_BYTES}$").partition("$")
    found = _digest(password, bytes.fromhex(salt))
    return hmac.compare_digest(found.hex(), digest) and bool(kept)


def _digest(password: str, salt: bytes) -> bytes:
    return hashlib.scrypt(password.encode(), salt=salt, n=_COST, r=_BLOCKS, p=_PARALLEL, dklen=32)


def login_token(name: str, kept: str, key: bytes) -> bytes:
    """Return a user's login token. Changing the password invalidates it."""
    digest = hmac.digest(key, f"{name}\0{kept}".encode(), "sha256").hex()
    return LOGIN_BEGINS + f"{name}:{digest}".encode()


def is_login(token: bytes, name: str, kept: str, keys: Iterable[bytes]) -> bool:
    """Return whether this is the user's login token under one of these keys."""
    return bool(kept) and any(
        hmac.compare_digest(token, login_token(name, kept, key)) for key in keys
    )

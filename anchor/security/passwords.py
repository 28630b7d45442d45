"""Password hashes (scrypt, RFC 7914) and login tokens, for clients that use passwords.

A user who was restored from an etcd snapshot keeps etcd's bcrypt hash until the password changes.

A login token is valid for one to two days and is not stored. It is an HMAC of the user name and
password hash under a key that all members share and rotate daily. All logins of a user
share it, except a *revocable* one. That token is derived from the shared one and a nonce, and the
cluster stores the nonce when the user logs out.
"""

from __future__ import annotations

import hashlib
import hmac
import re
import secrets

from anchor.security.names import escape_name

LOGIN_PREFIX = b"login_"
_COST, _BLOCKS, _PARALLEL = 1 << 14, 8, 1  # 16 MiB and about 50 ms
_SALT_BYTES = 16
_REVOCABLE_TOKEN = re.compile(rb"[^:]+:([0-9a-f]{32})[0-9a-f]{64}")

MAX_BCRYPT_COST = 14  # about 1 s per login; etcd's default of 10 takes as long as scrypt
_BCRYPT_HASH = re.compile(r"\$2[aby]\$([0-9]{2})\$[./A-Za-z0-9]{21}[.Oeu][./A-Za-z0-9]{31}")
_BCRYPT_PASSWORD_BYTES = 72  # etcd ignores the rest


def hash_password(password: str) -> str:
    """Return a salted hash of the password. This is slow; call it in a thread."""
    salt = secrets.token_bytes(_SALT_BYTES)
    return f"{salt.hex()}${_digest(password, salt).hex()}"


def verify_password(password: str, password_hash: str) -> bool:
    """Check a password, taking the same time if there is no hash. Call it in a thread."""
    if is_bcrypt_hash(password_hash):
        import bcrypt  # noqa: PLC0415 - most clusters never need it

        return bcrypt.checkpw(password.encode()[:_BCRYPT_PASSWORD_BYTES], password_hash.encode())
    salt, _, digest = (password_hash or f"{'0' * 2 * _SALT_BYTES}$").partition("$")
    actual = _digest(password, bytes.fromhex(salt))
    return hmac.compare_digest(actual.hex(), digest) and bool(password_hash)


def is_same_password(password: str, password_hash: str) -> bool:
    """Like ``verify_password``, but False if the hash may cover only a part of the password."""
    if is_bcrypt_hash(password_hash) and len(password.encode()) >= _BCRYPT_PASSWORD_BYTES:
        return False
    return verify_password(password, password_hash)


def is_bcrypt_hash(password_hash: str) -> bool:
    """Return whether this is a bcrypt hash that can be verified in reasonable time."""
    match = _BCRYPT_HASH.fullmatch(password_hash)
    return match is not None and 4 <= int(match[1]) <= MAX_BCRYPT_COST


def _digest(password: str, salt: bytes) -> bytes:
    return hashlib.scrypt(password.encode(), salt=salt, n=_COST, r=_BLOCKS, p=_PARALLEL, dklen=32)


def login_token(name: str, password_hash: str, key: bytes) -> bytes:
    """Return a user's login token. Changing the password invalidates it."""
    digest = hmac.digest(key, f"{name}\0{password_hash}".encode(), "sha256").hex()
    return LOGIN_PREFIX + f"{escape_name(name)}:{digest}".encode()


def new_nonce(access_version: int) -> str:
    """Return the nonce for a revocable login. It sorts after those of earlier versions."""
    return f"{access_version:016x}{secrets.token_hex(8)}"


def revocable_token(shared_token: bytes, nonce: str, identity: bytes) -> bytes:
    """Return the token of one login, which reveals nothing of the shared token."""
    digest = hmac.digest(shared_token, nonce.encode() + identity, "sha256").hex()
    return shared_token.partition(b":")[0] + f":{nonce}{digest}".encode()


def nonce_of(token: bytes) -> str:
    """Return the nonce of a revocable login's token, or "" for any other token."""
    match = _REVOCABLE_TOKEN.fullmatch(token)
    return match[1].decode() if match else ""

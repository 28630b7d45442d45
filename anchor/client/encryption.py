"""Encrypts and decrypts single values with age (https://age-encryption.org/v1).

A stored value is ``anchor-age-v1:`` and an age file in Base64, on one line. The cluster treats it
like any other value. No error of this module contains plain text or a private key.
"""

from __future__ import annotations

import os
import re
from base64 import b64decode, b64encode
from functools import cache
from io import BytesIO
from pathlib import Path
from typing import TYPE_CHECKING, Any

from anchor.client.errors import DecryptionError
from anchor.conventions.files import KEEP_BYTES, read_text
from anchor.conventions.text import (
    ENCRYPTION_MARKER,
    check_whole_word,
    first_word,
    is_encrypted,
    printable,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

_AGE_IDENTITY_PREFIX = "AGE-SECRET-KEY-1"
_SSH_IDENTITY = re.compile(r"-----BEGIN [A-Z ]*PRIVATE KEY-----.*?-----END [A-Z ]+-----", re.DOTALL)
# What >> makes of a file without a final newline. A comment may also mention a key on purpose.
_JOINED_RECIPIENT = re.compile(r"[A-Za-z0-9](age1[a-z0-9]{58}|ssh-(?:ed25519|rsa) AAAA\S+)")
_SSH_KINDS = "an SSH key of type Ed25519 or RSA (2048 to 4096 bits)"


def encrypt(plain: bytes, recipients: Iterable[str]) -> bytes:
    """Return the value to store, which the identity of any of these public keys decrypts."""
    keys = list(map(parse_recipient, recipients))
    return ENCRYPTION_MARKER + b64encode(_pyrage().encrypt(plain, keys))


def parse_recipient(text: str) -> object:
    """Return pyrage's object for a public key of age or SSH. Raises ValueError."""
    age = _pyrage()
    try:
        return (age.x25519 if text.startswith("age1") else age.ssh).Recipient.from_str(text)
    except age.RecipientError:
        raise ValueError(
            f"the key is damaged or unsupported; use a key from age-keygen, or {_SSH_KINDS}"
        ) from None


def decrypt(key: str | bytes, value: bytes, identity: str | os.PathLike[str] | None) -> bytes:
    """Return the plain text, or the value itself if it is not encrypted. Raises DecryptionError.

    ``identity`` defaults to the file that ``ANCHOR_IDENTITY`` names. Each call reads the file.
    """
    if not is_encrypted(value):
        return value
    try:
        return _decrypt(value, identity or os.environ.get("ANCHOR_IDENTITY"))
    except (ImportError, ValueError) as error:
        reason = str(error)
    raise DecryptionError(os.fsencode(key), reason)


def _decrypt(value: bytes, identity: str | os.PathLike[str] | None) -> bytes:
    if not identity:
        raise ValueError(
            "no identity was given; name the file of a private key with --identity "
            "(in Python, identity=) or ANCHOR_IDENTITY"
        )
    age, path = _pyrage(), Path(identity)
    if _AGE_IDENTITY_PREFIX in str(path).upper() or "PRIVATE KEY-----" in str(path):
        raise ValueError("the identity must be the name of a file, not the private key itself")
    subject = f"identity {printable(str(path), 200)}"
    try:
        identities = _identities_in(path)
    except ValueError as error:
        raise ValueError(f"{subject}: {error}") from None
    word, plain = first_word(value), BytesIO()
    try:
        # pyrage.decrypt is quadratic in the recipients: 20 times slower than this for 200.
        file = BytesIO(b64decode(word[len(ENCRYPTION_MARKER) :]))
        age.decrypt_io(file, plain, [each for _, each in identities])
    except age.DecryptError, OSError, ValueError:
        check_whole_word(value)  # A damaged word is the more exact reason.
        raise ValueError(f"it was not encrypted for the {subject}, or is truncated") from None
    return plain.getvalue()


def _identities_in(path: Path) -> list[tuple[str, object]]:
    return read_identities(path) if path.is_file() else _read_pipe(path)


def decrypt_fully(key: bytes, value: bytes, identity: Path | None) -> bytes:
    """Like ``decrypt``, but never return ciphertext, even if a copy was encrypted a second time."""
    while is_encrypted(value):
        value = decrypt(key, value, identity)
    return value


def digest_key(identity: Path | None) -> bytes:
    """Return an HMAC key that only the holders of this identity have. Raises ValueError."""
    identities = _identities_in(identity or Path(os.environ.get("ANCHOR_IDENTITY", "")))
    return " ".join(["anchor digest", *sorted(text for text, _ in identities)]).encode()


def read_key_file(path: Path) -> list[str]:
    """Return all lines of a file of keys, without comments and padding. Raises ValueError."""
    try:
        lines = read_text(path, KEEP_BYTES).splitlines()
    except OSError as error:
        raise ValueError(f"cannot read it: {error.strerror}") from None
    keys = [line.partition("#")[0].strip() for line in lines]
    for number, line in enumerate(lines, 1):
        joined = _JOINED_RECIPIENT.search(line)
        if joined and not any(each.startswith(joined[1]) for each in keys):
            raise ValueError(f"line {number}: a key has joined other text; give it its own line")
    return keys


def read_identities(path: Path) -> list[tuple[str, object]]:
    """Return each private key in a file of age or SSH, as text and as pyrage's object.

    Keys of other kinds, such as those of age's plugins, are skipped. Raises ValueError.
    """
    age, lines = _pyrage(), read_key_file(path)
    identities: list[tuple[str, object]] = []
    for number, line in enumerate(lines, 1):
        if line.upper().startswith(_AGE_IDENTITY_PREFIX):
            try:
                identities.append((line.upper(), age.x25519.Identity.from_str(line)))
            except age.IdentityError:
                raise ValueError(f"line {number}: the private key is damaged") from None
    problem = (
        "not an age identity file; use the unencrypted output of age-keygen, the file of "
        f"'anchor.pyz keygen', with a line that starts with {_AGE_IDENTITY_PREFIX}, or a private "
        "SSH key"
    )
    for text in _SSH_IDENTITY.findall("\n".join(lines)):
        try:
            identities.append((text, age.ssh.Identity.from_buffer(text.encode())))
        except age.IdentityError:
            problem = (
                "the key has a passphrase, or is damaged or unsupported; use a key from "
                f"'anchor.pyz keygen', or {_SSH_KINDS} in OpenSSH's format without a passphrase"
            )
    if not identities:
        raise ValueError(problem)
    return identities


_read_pipe = cache(read_identities)  # A pipe from a password manager can be read only once.


def new_key_pair() -> tuple[str, str]:
    """Return a new identity (the private key) and its recipient (the public key)."""
    identity = _pyrage().x25519.Identity.generate()
    return str(identity), str(identity.to_public())


def _pyrage() -> Any:  # noqa: ANN401 - a module without type annotations
    try:
        import pyrage  # noqa: PLC0415 - an optional dependency
    except ModuleNotFoundError:
        raise ImportError("encrypted values need the package pyrage: pip install pyrage") from None
    return pyrage

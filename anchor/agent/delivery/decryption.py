"""Decrypts keys just before they are rendered. Sources, caches and rollouts keep the ciphertext."""

from __future__ import annotations

import hmac
from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.agent.delivery.single_key import single_key_of
from anchor.agent.delivery.target import DeliveryError
from anchor.client import DecryptionError
from anchor.client.encryption import decrypt_fully, digest_key

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from anchor.agent.delivery.source import Input

_KEPT_INPUTS = 3


class Secret(bytes):
    """A decrypted value. It compares as its plain text, and a cache writes ``stored`` instead."""

    stored: bytes

    def __repr__(self) -> str:
        return "<secret>"


class PlainTexts:
    """The secrets of the latest inputs by their ciphertext, so that each is decrypted only once.

    One input is not enough, because a rollout renders both the newest keys and those that it holds.
    """

    def __init__(self) -> None:
        self._inputs: list[dict[bytes, bytes]] = []
        self._identity_key = b""

    def check_identity(self, identity: Path | None) -> None:
        """Evict all secrets if the identity has changed, so that a wrong one fails at once."""
        try:
            key = digest_key(identity)
        except ValueError:
            key = b""  # The next decryption reports it.
        if key != self._identity_key:
            self._inputs, self._identity_key = [], key

    def find(self, stored: bytes) -> bytes | None:
        """Return the plain text of a stored value, if it is known."""
        return next((each[stored] for each in self._inputs if stored in each), None)

    def keep(self, secrets: dict[bytes, bytes]) -> None:
        """Record the secrets of one input, and evict those of the least recently used one."""
        others = [each for each in self._inputs if each != secrets]
        self._inputs = [secrets, *others][:_KEPT_INPUTS]


def decrypted(
    keys: Input,
    identity: Path | None,
    decode: Callable[[bytes], bytes] = bytes,
    known: PlainTexts | None = None,
) -> Input:
    """Return the keys for a renderer, and for nothing else. Raises DeliveryError."""
    if not keys.encrypted_names:
        return keys
    known, secrets = known or PlainTexts(), {}
    known.check_identity(identity)
    prefixes = {prefix: dict(values) for prefix, values in keys.prefixes.items()}
    for name in keys.encrypted_names:
        prefix, stored = keys.key_of(name).removesuffix(name), keys.keys[name]
        if (plain := known.find(stored)) is None:
            try:
                plain = decrypt_fully(single_key_of(prefix) or prefix + name, stored, identity)
            except DecryptionError as error:
                raise DeliveryError(str(error)) from None
        secrets[stored] = plain
        prefixes[prefix][name] = secret = Secret(decode(plain))
        secret.stored = stored
    known.keep(secrets)
    return replace(keys, prefixes=prefixes)


def publishable(digest: str, keys: Input, identity: Path | None) -> str:
    """Return the digest of rendered content in a form that cannot test guesses at a secret.

    A digest of the ciphertext would make content that has failed look new once it is encrypted
    again, so this is an HMAC with the identity. Raises DeliveryError.
    """
    if not keys.encrypted_names:
        return digest
    try:
        return hmac.digest(digest_key(identity), digest.encode(), "sha256").hex()
    except ValueError as error:
        raise DeliveryError(f"the identity: {error}") from None

"""Decides whether two encrypted values hold the same secret, for ``diff`` and ``import``.

Two encryptions of one secret differ, so only an identity that decrypts both can tell. It must be
given with ``--identity``. If ``ANCHOR_IDENTITY`` counted, the same script would list the passwords
on one host only, and might then promote them.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from anchor.cli.planned_writes.coordination import SkippedKeys
from anchor.cli.terminal.errors import SecretError, print_note
from anchor.cli.terminal.output import ERROR
from anchor.client import DecryptionError
from anchor.conventions.text import counted, is_encrypted

if TYPE_CHECKING:
    from pathlib import Path

    from anchor.client import Entry


class SecretComparison:
    """Compares pairs of values, and records the keys whose secrets it cannot compare."""

    def __init__(self, identity: Path | None) -> None:
        self._identity = identity
        self._undecided = SkippedKeys()

    def differs(self, key: bytes, old: Entry | None, new: bytes | None) -> bool | None:
        """Return whether two unequal states differ in content, or None if that is unknown.

        Raises SecretError if the identity is unusable.
        """
        if old is None or old.expires or new is None:
            return True
        if not (is_encrypted(old.value) and is_encrypted(new)):
            return True
        if self._identity is not None:
            from anchor.client import encryption  # noqa: PLC0415 - rarely needed

            try:
                encryption.digest_key(self._identity)  # reads the file
            except (ImportError, ValueError) as error:
                reason = f"cannot be compared: identity {self._identity}: {error}"
                raise SecretError(key, reason, ERROR) from None
            with suppress(DecryptionError):
                plain = encryption.decrypt(key, old.value, self._identity)
                return plain != encryption.decrypt(key, new, self._identity)
        self._undecided.add(key)
        return None

    def is_same(self, key: bytes, old: Entry | None, new: bytes | None) -> bool:
        """Return whether the identity shows that two values hold one secret."""
        return self._identity is not None and self.differs(key, old, new) is False

    def print_note(self) -> None:
        """Name the secrets that could not be compared, on standard error."""
        if (keys := self._undecided).count:
            print_note(
                f"not counted as different: {counted(keys.count, 'key')} with two secrets "
                f"({keys.names}); to compare them, pass an --identity that decrypts both"
            )

"""What the writers share: keys by their relative names, and the error that names one."""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING

from anchor.conventions.text import printable

if TYPE_CHECKING:
    from collections.abc import Mapping

_MAX_DEPTH = 63  # that ``import`` reads

USE_RAW = "to keep a file as it is, put it in one key and use sync KEY --format raw"


class RenderError(Exception):
    """A format cannot hold a key. The message names the key, and never its value."""


class Keys:
    """The values below each prefix, by their names relative to that prefix."""

    def __init__(self, prefixes: Mapping[bytes, Mapping[bytes, bytes]]) -> None:
        self.prefixes = prefixes

    @cached_property
    def keys(self) -> dict[bytes, bytes]:
        """All values by relative name, in order. Later prefixes override earlier ones."""
        merged = {name: keys[name] for keys in self.prefixes.values() for name in keys}
        return dict(sorted(merged.items()))

    def without_folders(self) -> Keys:
        """Return the keys except the empty ones that end with ``/``, which are Consul's folders.

        If there are only folders, they stay, so that no file is emptied without ``--allow-empty``.
        """
        others = Keys({
            prefix: {
                name: value
                for name, value in keys.items()
                if value or not (prefix + name).endswith(b"/")
            }
            for prefix, keys in self.prefixes.items()
        })  # fmt: skip
        return others if others.keys else self

    def key_of(self, name: bytes) -> bytes:
        """Return the full key that gives a relative name its value."""
        return (
            next(each for each in reversed([*self.prefixes]) if name in self.prefixes[each]) + name
        )

    def show(self, name: bytes) -> str:
        """Return the full key of a relative name, for a message."""
        return f"'{printable(self.key_of(name).decode(errors='surrogateescape'), 300)}'"

    def error(self, name: bytes, reason: str) -> RenderError:
        """Return the error for a key that a format cannot hold."""
        return RenderError(f"the key {self.show(name)} {reason}")

    def name_of(self, name: bytes) -> str:
        """Return a relative name as text. Raises RenderError."""
        try:
            return name.decode()
        except UnicodeDecodeError:
            raise self.error(name, "has a name that is not UTF-8; rename it") from None

    def text_of(self, name: bytes) -> str:
        """Return a value as text. Raises KeyError or RenderError."""
        try:
            return self.keys[name].decode()
        except UnicodeDecodeError:
            reason = "has a value that is not UTF-8; encode it, or use --format dir"
            raise self.error(name, reason) from None

    def check_nesting(self, name: bytes) -> None:
        """Raise RenderError unless the name can be a leaf of a tree."""
        parts = name.split(b"/")
        if len(parts) > _MAX_DEPTH:
            raise self.error(name, f"is nested more than {_MAX_DEPTH} levels deep; rename it")
        for parent in (b"/".join(parts[:count]) for count in range(1, len(parts))):
            if parent in self.keys:
                reason = f"has a value, so {self.show(name)} cannot be nested in it"
                if self.keys[parent] == b"{}":
                    raise self.error(parent, f"{reason}; --typed reads {{}} as an empty mapping")
                raise self.error(parent, f"{reason}; rename one, or use --format properties")

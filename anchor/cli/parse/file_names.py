"""Recognizes a key prefix or a directory where the name of an output file is expected."""

from __future__ import annotations

import shlex

from anchor.cli.config.value_types import printable


def looks_like_prefix(name: str) -> bool:
    """Return whether the name ends like a prefix, a pattern or a directory."""
    last = name.rpartition("/")[2]
    return last in {"", ".", ".."} or last.endswith(("*", ":"))


def prefix_hint(name: str) -> str:
    """Return the ``export`` command that the user probably meant."""
    prefix = shlex.quote(printable(name.rstrip("*"), 80))
    return f"to export the keys with this prefix, use: export --prefix {prefix} [FILE]"

"""The interface of a fuzzing target, and helpers for reporting outcomes."""

from __future__ import annotations

import random
import re
from collections.abc import Callable, Sequence
from typing import NamedTuple

_INPUT_SPECIFIC = re.compile(
    r"'(?:[^'\\]|\\.)*'|\"(?:[^\"\\]|\\.)*\"|b?['\"].*|0x[0-9a-f]+|-?[0-9]+"
)


class Target(NamedTuple):
    """A function to fuzz and its seeds. ``fuzz`` raises on any error that it does not declare.

    ``fuzz`` returns labels for the outcome. An input with a new label is mutated further; that is
    the only guidance.

    The first ``head_bytes`` of an input select who gets the rest, and are rarely mutated.
    ``mutations`` are format-specific and are applied as often as all generic ones together.
    """

    fuzz: Callable[[bytes], set[str]]
    seeds: Sequence[bytes]
    tokens: Sequence[bytes] = ()
    head_bytes: int = 0
    max_bytes: int = 1 << 16
    mutations: Sequence[Callable[[random.Random, bytes], bytes]] = ()


class Finding(AssertionError):  # noqa: N818 - named after the outcome
    """An undeclared error or a forbidden state change."""


def require(holds: object, claim: str, *facts: object) -> None:
    """Raise a Finding unless ``holds``."""
    if not holds:
        raise Finding("; ".join([claim, *map(str, facts)]))


def kind_of(error: Exception, name: str = "") -> str:
    """Return an error's type and message, without ``name`` and other input-specific parts."""
    text = str(error).removeprefix(name)
    return f"{type(error).__name__}: {_INPUT_SPECIFIC.sub('#', text)[:80]}"

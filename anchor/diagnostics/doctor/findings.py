"""The output of the checks."""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING, NamedTuple

from anchor.system.plurals import joined

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence


class Result(IntEnum):
    """The outcome of a check, from best to worst."""

    PASS = 0
    WARN = 1
    FAIL = 2


class Fix(NamedTuple):
    """One line for a POSIX shell, and the sentence that introduces it, without a final stop."""

    advice: str
    command: str


class Finding(NamedTuple):
    """A problem, or the statement that a check found none.

    A provisional problem may be a passing state, such as an election. It is reported only if it is
    still there a moment later.
    """

    result: Result
    message: str
    members: Sequence[str] = ()
    fix: Fix | None = None
    is_provisional: bool = False

    def to_json(self, check: str) -> dict[str, object]:
        """Return the finding as ``GET /doctor`` lists it."""
        return {
            "check": check,
            "result": self.result.name.lower(),
            "members": sorted(self.members),
            "message": self.message,
            "advice": self.fix and self.fix.advice,
            "command": self.fix and self.fix.command,
        }


def passed(message: str) -> list[Finding]:
    """Return the findings of a check that found no problem."""
    return [Finding(Result.PASS, message)]


def listed(names: Iterable[str]) -> str:
    """Return ``a``, ``a and b`` or ``a, b and c``. There must be at least one name."""
    return joined(sorted(names))

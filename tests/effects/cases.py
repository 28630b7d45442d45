"""The types of the table's rows."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

type Changes = Mapping[str, str | None]

GONE = None
NOTHING: Changes = {}
QUEUED: Changes = {"passing held/*": "*"}
"""The trace of a client that has joined a lock's queue, and left it again."""


@dataclass(frozen=True)
class Case:
    """A request and its outcome. ``$name`` in a text stands for one of ``World.variables``."""

    request: Any
    changes: Changes = field(default_factory=dict)
    error: str | None = None
    body: str = ""
    """Standard input, which is a pipe, or the body of an HTTP request."""
    says: str = ""
    """A part of the output or response of a success."""
    after: Sequence[str] = ()
    """Command lines that prepare the world."""
    check: Callable[[Any, str], bool] | None = None
    """Checks an effect that no fact shows. It gets the world and the output."""


def does(request: Any, changes: Changes, **details: Any) -> Case:
    return Case(request, changes, **details)


def fails(request: Any, reason: str, **details: Any) -> Case:
    return Case(request, error=reason, **details)


class Row(NamedTuple):
    """The three cases that every writer has, and any that only this one needs.

    Only a request without any input may have None for a case.
    """

    empty: Case
    mistyped: Case | None
    existing: Case | None
    more: Mapping[str, Case] = {}

    def cases(self) -> dict[str, Case]:
        usual = {"empty": self.empty, "mistyped": self.mistyped, "existing": self.existing}
        return {kind: case for kind, case in (usual | dict(self.more)).items() if case}

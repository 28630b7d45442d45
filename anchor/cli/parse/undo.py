"""Parses the operands of ``undo`` and ``revert``."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from anchor.cli.config import value_types
from anchor.cli.config.value_types import printable

if TYPE_CHECKING:
    from collections.abc import Container, Sequence

# Also matches what ``del --prefix`` prints: "3 keys are deleted from revision 7 to revision 9".
_REVISIONS = re.compile(
    r"(?:[0-9]+ keys? (?:is|are) deleted )?(?:at |from )?(?:revisions? )?([0-9]+)"
    r"(?:(?: ?(?:-|\.\.) ?| to (?:revision )?)([0-9]+))?\.?"
)


def parse_revisions(operands: Sequence[str]) -> tuple[int, int]:
    """Return the first and the last revision to undo. Raises ValueError."""
    text = " ".join(" ".join(operands).split())
    subject = f"undo {printable(text, 80)}"
    match = _REVISIONS.fullmatch(text)
    if match is None:
        raise ValueError(
            f"{subject}: expected a revision such as 4711 or a range such as 4711-4720; 'log' "
            "lists revisions, and 'revert PREFIX --to 10m' goes back to a time"
        )
    try:
        first, last = (value_types.revision(each) for each in (match[1], match[2] or match[1]))
    except ValueError as error:
        raise ValueError(f"{subject}: {error}") from None
    if first > last:
        raise ValueError(f"{subject}: the older revision comes first, as in {last}-{first}")
    return first, last


def revert_errors(operands: Sequence[str], switches: Container[str]) -> list[str]:
    """Require a prefix or ``--all``, so that an unset shell variable does not select all keys."""
    if "--all" in switches:
        return ["revert: give either a PREFIX or --all"] if operands else []
    return [] if any(operands) else ["revert: give a PREFIX, or --all to revert all keys"]

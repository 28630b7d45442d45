"""Parses the operands of ``undo`` and ``revert``."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from anchor.cli.config import value_types
from anchor.cli.config.value_types import printable

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.cli.config.loader import Flags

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


def undo_errors(subcommand: str, operands: Sequence[str], flags: Flags) -> list[str]:
    """Return the usage errors that are particular to ``undo`` and ``revert``."""
    if subcommand == "revert":
        return _revert_errors(operands, flags)
    if subcommand == "undo" and operands and not flags.unknown:
        try:
            parse_revisions(operands)
        except ValueError as error:
            return [str(error)]
    return []


def _revert_errors(operands: Sequence[str], flags: Flags) -> list[str]:
    errors = []
    if "--all" in flags.switches and operands:
        errors.append("revert: give either a PREFIX or --all")
    if "--all" not in flags.switches and not any(operands):  # as with an unset shell variable
        errors.append("revert: give a PREFIX, or --all to revert all keys")
    if "to" not in flags.options and not flags.unknown:
        errors.append("revert: missing --to POINT, as in --to 10m")
    return errors

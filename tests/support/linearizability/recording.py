"""Stores histories as JSON lines, one operation each, omitting None and infinite values."""

from __future__ import annotations

import json
from collections.abc import Iterable
from math import inf
from pathlib import Path

from tests.support.linearizability.history import Kind, Operation, Outcome


def write_history(path: Path, history: Iterable[Operation]) -> None:
    """Write a history, replacing the file."""
    with path.open("w", encoding="utf-8") as file:
        for operation in history:
            fields = operation._asdict()
            fields |= {"kind": operation.kind.value, "outcome": operation.outcome.value}
            known = {name: value for name, value in fields.items() if value not in {None, inf}}
            file.write(json.dumps(known) + "\n")


def read_history(path: Path) -> list[Operation]:
    """Read a history. Raise ValueError with the number of the first invalid line."""
    history = []
    with path.open(encoding="utf-8") as file:
        for number, line in enumerate(file, 1):
            try:
                fields = json.loads(line)
                fields |= {"kind": Kind(fields["kind"]), "outcome": Outcome(fields["outcome"])}
                history.append(Operation(**fields))
            except (KeyError, TypeError, ValueError) as error:
                raise ValueError(f"{path}, line {number} is not an operation: {error!r}") from None
    return history

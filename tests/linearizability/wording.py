"""Short descriptions of operations and key states."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.linearizability.history import Kind, Operation, Outcome

if TYPE_CHECKING:
    from collections.abc import Iterable


def asked(operation: Operation) -> str:
    """Describe an operation's request. ``@3`` is the ETag 3."""
    what = operation.kind.value
    if operation.kind is Kind.PUT:
        what += f" {operation.value}"
    if operation.expected is None:
        return what
    return f"{what} if {'absent' if operation.expected == 0 else f'@{operation.expected}'}"


def told(operation: Operation) -> str:
    """Describe an operation's result."""
    if operation.outcome is Outcome.UNKNOWN:
        return "no response"
    if operation.outcome is Outcome.REFUSED:
        return f"rejected: {held(None, operation.etag)}"
    if operation.kind is Kind.GET:
        return held(operation.value, operation.etag)
    return "done" if operation.etag is None else f"done @{operation.etag}"


def held(value: str | None, etag: int | None) -> str:
    """Describe a key's state."""
    if value is None and not etag:
        return "absent"
    return " ".join([*filter(None, [value]), *([f"@{etag}"] if etag and etag > 0 else [])])


def sentence(operation: Operation) -> str:
    """Describe a whole operation: ``client1: put x if @3 → done @4``."""
    return f"{operation.client}: {asked(operation)} → {told(operation)}"


def any_of(alternatives: Iterable[str]) -> str:
    """Join alternatives as ``a, b or c``."""
    *others, last = sorted(alternatives)
    return f"{', '.join(others)} or {last}" if others else last

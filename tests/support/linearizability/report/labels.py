"""Short descriptions of operations and key states."""

from __future__ import annotations

from collections.abc import Iterable

from tests.support.linearizability.history import Kind, Operation, Outcome


def describe_request(operation: Operation) -> str:
    """Describe an operation's request. ``@3`` is the ETag 3."""
    text = operation.kind.value
    if operation.kind is Kind.PUT:
        text += f" {operation.value}"
    if operation.expected is None:
        return text
    return f"{text} if {'absent' if operation.expected == 0 else f'@{operation.expected}'}"


def describe_result(operation: Operation) -> str:
    """Describe an operation's result."""
    if operation.outcome is Outcome.UNKNOWN:
        return "no response"
    if operation.outcome is Outcome.REJECTED:
        return f"rejected: {describe_state(None, operation.etag)}"
    if operation.kind is Kind.GET:
        return describe_state(operation.value, operation.etag)
    return "done" if operation.etag is None else f"done @{operation.etag}"


def describe_state(value: str | None, etag: int | None) -> str:
    """Describe a key's state."""
    if value is None and not etag:
        return "absent"
    return " ".join([*filter(None, [value]), *([f"@{etag}"] if etag and etag > 0 else [])])


def describe_operation(operation: Operation) -> str:
    """Describe a whole operation: ``client1: put x if @3 → done @4``."""
    return f"{operation.client}: {describe_request(operation)} → {describe_result(operation)}"


def any_of(alternatives: Iterable[str]) -> str:
    """Join alternatives as ``a, b or c``."""
    *others, last = sorted(alternatives)
    return f"{', '.join(others)} or {last}" if others else last

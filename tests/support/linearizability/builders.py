"""Builders for test operations on one key. Each starts at ``at`` and takes one time unit."""

from __future__ import annotations

from math import inf

from tests.support.linearizability.history import Kind, Operation, Outcome


def put(at: float, value: str, etag: int | None, *, expected: int | None = None) -> Operation:
    """Return a successful put."""
    return done(Kind.PUT, at, value, etag, expected)


def get(at: float, value: str | None = None, etag: int | None = None) -> Operation:
    """Return a read. Without a value, the key was absent."""
    return done(Kind.GET, at, value, etag, None)


def delete(at: float, *, expected: int | None = None) -> Operation:
    """Return a successful delete, whether or not the key existed."""
    return done(Kind.DELETE, at, None, None, expected)


def done(
    kind: Kind, at: float, value: str | None, etag: int | None, expected: int | None
) -> Operation:
    """Return a successful operation by a client of its own."""
    return Operation(f"c{at}", kind, "k", at, at + 1, Outcome.DONE, value, etag, expected)


def lasting(operation: Operation, time: float) -> Operation:
    """Return the operation with another duration."""
    return operation._replace(ended=operation.began + time)


def rejected(write: Operation, etag: int | None) -> Operation:
    """Return the write as rejected with 412 and the key's current ETag."""
    return write._replace(outcome=Outcome.REJECTED, etag=etag)


def lost(write: Operation) -> Operation:
    """Return the write without a response."""
    return write._replace(outcome=Outcome.UNKNOWN, etag=None, ended=inf)

"""What a node answers instead of a result, as it goes from one process to another."""

from __future__ import annotations

from anchor.replica import errors
from anchor.replica.errors import NodeError

_BY_CODE: dict[str, type[NodeError]] = {
    each.code: each
    for each in (
        errors.NoLeader,
        errors.RequestTimeout,
        errors.CommitUnknown,
        errors.Overloaded,
        errors.DiskFull,
        errors.QuotaExceeded,
        errors.Stopping,
        errors.Removed,
        errors.WrongCluster,
        errors.RightsChanged,
        NodeError,
    )
}
"""All that a read or a write of a single key may be answered."""

# These share their code with Overloaded, but etcd clients get a different status for each.
_OWN_CODES: dict[type[Exception], str] = {
    errors.Stalled: "stalled",
    errors.StalledWrite: "stalled_write",
}
_BY_CODE |= {code: kind for kind, code in _OWN_CODES.items() if issubclass(kind, NodeError)}


def said(error: Exception) -> tuple[str, str]:
    """Give its code, and what it says to a person."""
    code = error.code if isinstance(error, NodeError) and error.code in _BY_CODE else NodeError.code
    return _OWN_CODES.get(type(error), code), str(error)


def error_of(failure: tuple[str, str]) -> NodeError:
    """Make the same of that."""
    code, message = failure
    return _BY_CODE[code](message)

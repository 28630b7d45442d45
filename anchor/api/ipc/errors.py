"""Serializes node errors for the channel between processes."""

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
        errors.PermissionsChanged,
        NodeError,
    )
}
"""The errors that a read or write of a single key can fail with."""

# These share their code with Overloaded, but etcd clients get a different status for each.
_OWN_CODES: dict[type[Exception], str] = {
    errors.Stalled: "stalled",
    errors.StalledWrite: "stalled_write",
}
_BY_CODE |= {code: kind for kind, code in _OWN_CODES.items() if issubclass(kind, NodeError)}


class NeedsMainProcess(Exception):  # noqa: N818 - it is a hand-off, not a failure
    """A frontend cannot serve this request. Nothing was written; the main process takes over."""


def encode_error(error: Exception) -> tuple[str, str]:
    """Return the error's code and message."""
    code = error.code if isinstance(error, NodeError) and error.code in _BY_CODE else NodeError.code
    return _OWN_CODES.get(type(error), code), str(error)


def decode_error(encoded: tuple[str, str]) -> NodeError:
    """Rebuild an error from its code and message."""
    code, message = encoded
    return _BY_CODE[code](message)

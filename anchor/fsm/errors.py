"""Fatal errors of the state machine."""

from __future__ import annotations


class FsmError(Exception):
    """This member cannot apply the log, so its node must stop."""


class OutOfOrderError(FsmError):
    """An entry does not follow the last applied one."""


class MalformedPayloadError(FsmError):
    """A payload is corrupt or was written by a newer version."""


class MalformedStateError(FsmError):
    """A stored record is corrupt or was written by a newer version."""

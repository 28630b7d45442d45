"""Reports slow gRPC calls: see :mod:`anchor.node.recorders.slow_requests`."""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING

from anchor.etcd.errors import Code
from anchor.etcd.methods import TIMED_METHODS

if TYPE_CHECKING:
    from anchor.system.request_trace import Recorder, Trace


def report_if_slow(recorder: Recorder, host: str, name: str, trace: Trace, code: int) -> None:
    """Report a call of the method with this name, which has just ended with this status code."""
    seconds = monotonic() - trace.started_at
    if seconds >= recorder.threshold_seconds and name in TIMED_METHODS and recorder.admits(seconds):
        record(recorder, host, name, trace, code)


def record(recorder: Recorder, host: str, name: str, trace: Trace, code: int) -> None:
    """Like ``report_if_slow``, for a call that the recorder has admitted."""
    status = Code(code).name
    recorder.record(trace, "grpc", TIMED_METHODS[name], status, failed=code != 0, client=host)

"""Accounting for the gRPC servers of tests that do not look at it."""

from anchor.etcd.accounting import CallAccounting
from anchor.node.recorders.load_meter import LoadMeter
from anchor.node.recorders.slow_requests import SlowLog, SlowRecorder


def discarding() -> CallAccounting:
    return CallAccounting(LoadMeter(lambda _sample: None), SlowRecorder(0, SlowLog(0)))


def admit_all(_token: bytes | None, _client: object, _method: str) -> None:
    """Authenticate a call to a server whose service is a mock."""

"""Exceptions of the peer transport. Each message is one line, suitable for an operator."""

from __future__ import annotations


class TransportError(Exception):
    """Any failure of the transport."""


class BindFailed(TransportError):  # noqa: N818 - reads as a condition
    """The listen address cannot be bound."""


class PortInUse(BindFailed):
    """Another process already listens on the address."""


class Unreachable(TransportError):  # noqa: N818 - reads as a condition
    """The address cannot be reached, or the member is unknown."""


class ClientPort(Unreachable):
    """The address is a node's client port."""

    def __init__(self, address: str) -> None:
        super().__init__(
            f"{address} is a node's client port (--http-port); use its peer port (--port)"
        )


class CallTimeout(TransportError):  # noqa: N818 - reads as a condition
    """No response arrived in time. The request may or may not have been received."""


class CallRejected(TransportError):  # noqa: N818 - reads as a condition
    """The peer responded with an error. ``code`` is the gRPC status name in lower case."""

    def __init__(self, code: str, detail: str) -> None:
        super().__init__(f"{code}: {detail}")
        self.code = code
        self.detail = detail


class ForwardClosed(TransportError):  # noqa: N818 - reads as a condition
    """The forwarding stream is closed or its queue is full. Nothing was sent."""


class SnapshotRejected(TransportError):  # noqa: N818 - reads as a condition
    """The receiver rejected the snapshot. The message gives the reason."""

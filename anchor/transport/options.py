"""This node's identity, and the limits and timeouts of the transport."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from anchor.transport.mtls import PeerTls


@dataclass(frozen=True, slots=True)
class LocalMember:
    """This node's identity. ``cluster_id`` is empty until known; ``tls`` enables mutual TLS."""

    member_id: str
    incarnation: int
    cluster_id: str = ""
    tls: PeerTls | None = None


@dataclass(frozen=True, slots=True)
class TransportOptions:
    """Limits and timeouts. The defaults suit an election timeout of one second."""

    max_message_bytes: int = 4 << 20  # a larger message is rejected before it is read
    max_merged_append_bytes: int = 1 << 20  # queued appends are merged up to this size
    max_queued_messages: int = 1024  # per member; beyond this the oldest is dropped
    max_queued_bytes: int = 32 << 20  # likewise
    max_concurrent_calls: int = 128  # an open stream counts as one call
    silence_timeout_ms: int = 1000  # a member that is silent for this long is lost
    ping_interval_ms: int = 1000  # how often an idle member is pinged
    vote_timeout_ms: int = 1000  # timeout of a RequestVote RPC
    first_message_timeout_ms: int = 2000  # a new stream must identify its sender by then
    backoff_min_ms: int = 50
    backoff_max_ms: int = 2000

    @property
    def poll_interval_seconds(self) -> float:
        """The interval of the failure detector: a fifth of the silence timeout."""
        return self.silence_timeout_ms / 5_000

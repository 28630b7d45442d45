"""The follower's end of the stream that forwards proposals and reads to the leader.

A stream that fails before its first response marks the leader as lost, because pings use another
connection and may still succeed. The end of a stream that has worked proves nothing: a proxy may
have closed an idle connection. The next stream or ping then shows whether the leader is reachable.
"""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

from anchor.http2.grpc_framing import CallFailed
from anchor.transport import codec
from anchor.transport.codec import Malformed
from anchor.transport.errors import ForwardClosed
from anchor.transport.outbox import Outbox
from anchor.transport.outgoing import channel as channels
from anchor.transport.outgoing.channel_set import TrafficClass

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.transport.dependencies import TransportDependencies
    from anchor.transport.outgoing.peer import Peer

_LOGGER = logging.getLogger("anchor.transport")
_HELLO_REQUEST_ID = 0  # marks the first request of a stream; the handler gets no response to it


class ForwardStream:
    """A stream of requests to one leader. The caller assigns increasing request IDs from 1."""

    def __init__(self, peer: Peer, dependencies: TransportDependencies) -> None:
        self.leader_id = peer.id
        self._peer = peer
        self._handler = dependencies.handler
        options = dependencies.options
        self._header = peer.link.header()
        self._outbox: Outbox[bytes] = Outbox(options.max_queued_messages, options.max_queued_bytes)
        self._is_new = True
        self._has_response = False
        self._done = False  # closed, or reported as broken: no more callbacks
        self._is_cancelled = False
        self._call: channels.Stream[bytes] | None = None

    @property
    def closed(self) -> bool:
        """Whether the stream broke or was closed."""
        return self._done

    def propose(self, request_id: int, batches: Sequence[bytes], auth_version: int = 0) -> None:
        """Propose the batches in order, each as one log entry. Never blocks; raises ForwardClosed.

        ``auth_version`` is the version of the auth records under which the writes were authorized.
        The leader responds only if it rejects the proposal.
        """
        self._enqueue(codec.encode_proposal(self._header, request_id, batches, auth_version))

    def renew(self, request_id: int, batch: bytes, auth_version: int) -> None:
        """Like ``propose``, for a batch of session renewals. The leader always responds."""
        self._enqueue(
            codec.encode_proposal(self._header, request_id, [batch], auth_version, renewals=True)
        )

    def read_index(self, request_id: int, *, lease: bool = False, term: int = 0) -> None:
        """Request a read index, which always gets a response. ``term`` is this node's, or 0.

        Never blocks; raises ForwardClosed.
        """
        self._enqueue(codec.encode_read_index(self._header, request_id, lease=lease, term=term))

    def close(self) -> None:
        """Close the stream without calling ``on_forward_broken``. This is idempotent."""
        self._finish()

    def run(self) -> None:
        """Open the stream and wait until it ends. Run this in its own greenlet."""
        on_lost = self._peer.link.on_lost
        on_lost.append(self._cancel)
        try:
            if not self._done and not self._is_cancelled:
                self._run_on(self._peer.link.channel(TrafficClass.LOG))
        except CallFailed:
            pass  # The link was just closed.
        except Exception:
            _LOGGER.exception("failed to handle a response from %s", self.leader_id)
        finally:
            on_lost.remove(self._cancel)
            if self._finish():
                self._handler.on_forward_broken(self.leader_id)

    def _run_on(self, channel: channels.Channel) -> None:
        self._call = channels.Stream(
            channel, channels.FORWARD_STREAM, self._outbox, bytes, self._on_response
        )
        try:
            self._call.wait()
        except (CallFailed, Malformed) as error:
            if self._done or self._is_cancelled or self._has_response:
                return
            channel.disconnect()  # Another node may have accepted the connection.
            if self._peer.link.connected:
                reason = error.reason if isinstance(error, CallFailed) else str(error)
                self._peer.link.on_failure(reason)

    def _on_response(self, wire: bytes) -> None:
        header, response = codec.decode_forward_response(wire)
        if header.sender != self.leader_id:
            raise Malformed("the response is not from the leader")
        self._has_response = True
        if not self._done and response.request_id != _HELLO_REQUEST_ID:
            self._handler.on_forward_response(self.leader_id, response)

    def _cancel(self) -> None:
        """Cancel the call because the leader is lost.

        The node may be on the call stack, so only ``run`` notifies the handler.
        """
        self._is_cancelled = True
        self._outbox.close(discard=True)
        if self._call is not None:
            self._call.cancel()

    def _enqueue(self, wire: bytes) -> None:
        is_closed = self._done or self._peer.link.is_closed
        if self._is_new:
            # Send a small request first: the leader closes streams that do not identify their
            # sender in time, and does not respond to proposals that it accepts. A lease read would
            # make the leader take a lease, which slows failover.
            self._outbox.offer(
                codec.encode_read_index(self._header, _HELLO_REQUEST_ID, lease=False)
            )
        self._is_new = False
        self._peer.link.forwarded_at = time.monotonic()
        if is_closed or not self._outbox.offer(wire, len(wire)):
            raise ForwardClosed(f"the stream to {self.leader_id} is closed or full")

    def _finish(self) -> bool:
        """Close the stream. Return False if it was already closed."""
        if self._done:
            return False
        self._done = True
        self._outbox.close(discard=True)
        if self._call is not None:
            self._call.cancel()
        return True

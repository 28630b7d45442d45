"""Receives snapshots, one at a time. A new transfer cancels the current one.

A transfer writes chunks to a sink. Once the sink has verified all files, the message goes to the
core through ``on_message``, and the core's response, passed to ``Transport.send``, ends the call.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import gevent
from gevent.event import AsyncResult
from gevent.lock import BoundedSemaphore

from anchor.http2.grpc_framing import Status
from anchor.transport import codec
from anchor.transport.codec import Malformed, SnapshotResult
from anchor.transport.errors import SnapshotRejected
from anchor.transport.incoming.streams import malformed, too_many
from anchor.transport.peer_auth import Rejection
from anchor.transport.snapshots import SnapshotPosition

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.raft.messages import InstallSnapshot, InstallSnapshotResponse
    from anchor.transport.dependencies import TransportDependencies
    from anchor.transport.rpc.server import ServerCall
    from anchor.transport.snapshots import SnapshotManifest, SnapshotReceiver, SnapshotSink

_SILENCE_SECONDS = 30.0  # between two chunks; the sender's disk may be slow
_TAKEOVER_SECONDS = 5.0  # for a cancelled transfer to release the sink
_INSTALL_SECONDS = 60.0  # for the core to accept and install the snapshot


class _Transfer:
    """One InstallSnapshot call."""

    def __init__(self, call: ServerCall) -> None:
        self._call = call
        self.received_at = time.monotonic()
        self.replaced = False

    def silent_seconds(self, now: float) -> float:
        """Return the time since the last chunk, less the allowance for a partly received one."""
        return now - self.received_at - self._call.transfer_allowance_seconds

    def cancel(self) -> None:
        """Cancel the call. Any greenlet may do this."""
        self._call.cancel()


class SnapshotService:
    """The server side of the InstallSnapshot RPC."""

    def __init__(self, dependencies: TransportDependencies, receiver: SnapshotReceiver) -> None:
        self._authenticator = dependencies.authenticator
        self._handler = dependencies.handler
        self._receiver = receiver
        self._current: _Transfer | None = None
        self._lock = BoundedSemaphore(1)
        self._waiting: dict[tuple[str, int], AsyncResult[InstallSnapshotResponse | None]] = {}
        self._closed = False

    def install(self, call: ServerCall) -> bytes:
        """Serve one call; raises Rejection, Malformed, or whatever ``on_message`` raises."""
        requests = call.messages()
        header, message, manifest = codec.decode_snapshot_manifest(_first_message(requests))
        self._authenticator.check(header, call.nodes, is_leader=True)
        transfer = _Transfer(call)
        self._take_over(transfer)
        try:
            result = self._receive(transfer, message, manifest, requests)
        except SnapshotRejected as error:
            raise Rejection(Status.FAILED_PRECONDITION, "snapshot", str(error)[:300]) from None
        finally:
            self._lock.release()
        response_header = self._authenticator.header_to(header.sender, header.sender_incarnation)
        return codec.encode_snapshot_result(response_header, result)

    def respond(self, response: InstallSnapshotResponse) -> None:
        """Complete the call that waits for this response."""
        waiting = self._waiting.get((response.recipient, response.epoch))
        if waiting is not None:
            waiting.set(response)

    def check(self, now: float) -> None:
        """Cancel a transfer whose sender is silent. The monitor calls this."""
        transfer = self._current
        if transfer is not None and transfer.silent_seconds(now) > _SILENCE_SECONDS:
            transfer.cancel()

    def close(self) -> None:
        """Cancel the transfer and wake the calls that wait for the core."""
        self._closed = True
        for waiting in self._waiting.values():
            waiting.set(None)
        transfer = self._current
        if transfer is not None:
            transfer.cancel()

    def _take_over(self, transfer: _Transfer) -> None:
        older, self._current = self._current, transfer
        if older is not None:
            older.replaced = True
            older.cancel()
        if not self._lock.acquire(timeout=_TAKEOVER_SECONDS):
            raise too_many("snapshots at once")

    def _receive(
        self,
        transfer: _Transfer,
        message: InstallSnapshot,
        manifest: SnapshotManifest,
        requests: Iterator[bytes],
    ) -> SnapshotResult:
        sink = self._receiver.receive(message, manifest)
        try:
            position = self._write_chunks(transfer, sink, manifest, requests)
            if not manifest.is_complete(position):
                sink.suspend()
                return SnapshotResult(None, position)
        except BaseException:
            sink.suspend()
            raise
        transfer.received_at = float("inf")  # Verifying a large snapshot can take minutes.
        sink.finish()
        transfer.received_at = time.monotonic() + _INSTALL_SECONDS
        return SnapshotResult(self._wait_for_core(message), position)

    def _write_chunks(
        self,
        transfer: _Transfer,
        sink: SnapshotSink,
        manifest: SnapshotManifest,
        requests: Iterator[bytes],
    ) -> SnapshotPosition:
        """Write the chunks, starting at the sink's position, and return the final position."""
        position = manifest.normalize(sink.position)
        for wire in requests:
            if transfer.replaced:
                raise Rejection(Status.ABORTED, "replaced", "a newer snapshot replaced this one")
            transfer.received_at = time.monotonic()
            chunk_position, content = codec.decode_snapshot_chunk(wire)
            if manifest.is_complete(position) or chunk_position != position:
                file, offset = chunk_position.file, chunk_position.offset
                raise Malformed(f"a chunk of file {file} at {offset} is out of order")
            end = position.offset + len(content)
            if end > manifest.files[position.file].size_bytes:
                raise Malformed(f"file {position.file} is longer than its manifest says")
            sink.write(position, content)
            position = manifest.normalize(SnapshotPosition(position.file, end))
        if transfer.replaced or self._closed:  # a cancelled call looks like a complete one here
            raise Rejection(Status.ABORTED, "replaced", "the transfer was cancelled")
        return position

    def _wait_for_core(self, message: InstallSnapshot) -> InstallSnapshotResponse:
        """Pass the message to the core and wait for its response."""
        key = (message.sender, message.epoch)
        result: AsyncResult[InstallSnapshotResponse | None] = AsyncResult()
        self._waiting[key] = result
        try:
            self._handler.on_message(message)
            response = None if self._closed else result.get(timeout=_INSTALL_SECONDS)
        except gevent.Timeout:
            response = None
        finally:
            self._waiting.pop(key, None)
        if response is None:
            raise Rejection(Status.UNAVAILABLE, "", "installing the snapshot timed out")
        return response


def _first_message(requests: Iterator[bytes]) -> bytes:
    for wire in requests:
        return wire
    raise malformed(ValueError("a snapshot without a manifest"))

"""The main process's side of the frontends: submits their batches and serves their hand-offs."""

from __future__ import annotations

import logging
import math
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Any, cast

import gevent
from gevent import socket

from anchor.api.auth.authorized_store import AuthorizedStore
from anchor.api.frontend.remote_store import (
    ACCESS,
    CONSISTENCIES,
    QUERY_RESULT,
    READ_RESULT,
    STAGES,
    STATE,
    WRITE_RESULT,
)
from anchor.api.ipc.channel import Channel
from anchor.api.ipc.errors import encode_error
from anchor.api.ipc.fd_passing import HandoffSocket, receive_files
from anchor.fsm import REPLAYED, Expiry, keys_written
from anchor.node.diagnostics.slow.recorder import SlowRequest
from anchor.node.requests.request import ReadGroup, Write, WriteGroup
from anchor.replica.errors import PermissionsChanged
from anchor.system import aligned_timers
from anchor.system.request_trace import Trace, delivery

if TYPE_CHECKING:
    from anchor.api.frontend.dispatch import MainDispatcher
    from anchor.api.server.dispatch import Dispatcher
    from anchor.api.store import Store
    from anchor.fsm import BatchOutcome, Result
    from anchor.node.diagnostics.load.meter import Sample
    from anchor.node.diagnostics.slow.log import SlowLog
    from anchor.node.requests.request import OnDone

_log = logging.getLogger("anchor.api")

STATE_SECONDS = 0.2  # the maximum age of an idle frontend's copy of the node's state
# A batch that waits for this share of the threshold may make its requests slow.
_SPLIT_SHARE = 0.05
_OUTDATED = PermissionsChanged("permissions changed meanwhile; nothing was written")


class Backend:
    """Serves all frontends. ``listener`` is the socket on which they accept connections."""

    def __init__(
        self, store: Store, dispatcher: Dispatcher, listener: socket.socket, slow_log: SlowLog
    ) -> None:
        self._slow_log = slow_log
        self._authorizes = isinstance(store, AuthorizedStore)
        # Frontends have authorized their batches already.
        self._node = store.node if isinstance(store, AuthorizedStore) else store
        self._dispatcher = cast("MainDispatcher", dispatcher)
        self._listener = listener
        self._links: set[FrontendLink] = set()

    @property
    def has_frontends(self) -> bool:
        """Whether any frontend is connected."""
        return bool(self._links)

    def listen(self, fd: int) -> None:
        """Serve each frontend that sends its sockets to this one, until it is closed."""
        sock = socket.socket(fileno=fd)
        while True:
            message, files = receive_files(sock)
            if not message:
                return
            gevent.spawn(self._serve, *files)

    def _serve(self, channel_fd: int, handoff_fd: int) -> None:
        channel = Channel(socket.socket(fileno=channel_fd))
        handoff_socket = HandoffSocket(socket.socket(fileno=handoff_fd))
        link = FrontendLink(
            self._node, channel, authorizes=self._authorizes, slow_log=self._slow_log
        )
        receiver = gevent.spawn(self._receive_connections, handoff_socket)
        self._links.add(link)
        try:
            link.send_state()
            channel.listen(link.on_message)
        except Exception as error:  # noqa: BLE001 - one frontend must not harm the others
            _log.error("invalid message from a frontend process: %r", error, exc_info=error)
        finally:
            self._links.discard(link)
            receiver.kill()
            channel.close()
            handoff_socket.close()

    def _receive_connections(self, handoff_socket: HandoffSocket) -> None:
        while (handoff := handoff_socket.receive()) is not None:
            gevent.spawn(self._dispatcher.take_over, self._listener, handoff, handoff_socket)

    def close_idle_relays(self) -> None:
        """Close the idle relayed TLS connections, which would keep their frontends running."""
        self._dispatcher.close_idle_relays()

    def send_state_periodically(self) -> None:
        """Keep the state of idle frontends current. Never returns."""
        while True:
            gevent.sleep(aligned_timers.until(STATE_SECONDS))
            for link in self._links:
                link.send_state()


class FrontendLink:
    """The protocol adapter for one frontend: decodes its batches and encodes their outcomes."""

    def __init__(
        self, node: Store, channel: Channel, *, authorizes: bool, slow_log: SlowLog
    ) -> None:
        self._slow_log = slow_log
        self._split_seconds = _SPLIT_SHARE * slow_log.threshold_seconds or math.inf
        self._node = node
        self._channel = channel
        self._authorizes = authorizes
        self._state: tuple[Any, ...] = ()
        self._access_version = 0
        self._handlers = (
            self._write,
            self._read,
            self._query,
            self._count,
            self._add_slow,
            slow_log.count_slow,
        )

    def on_message(self, kind: int, *fields: Any) -> None:  # noqa: ANN401 - depends on the kind
        """Process a message of the frontend."""
        self._handlers[kind](*fields)

    def _write(
        self,
        number: int,
        access_version: int,
        timeout_seconds: float,
        groups: list[list[bytes]],
        authors: list[list[bytes]],
    ) -> None:
        for group, commands in enumerate(groups):
            request = WriteGroup(
                commands, timeout_seconds, follows=group > 0, authors=authors[group]
            )
            on_done = partial(self._on_group_written, number, group, request, access_version)
            self._submit_write(request, access_version, on_done)

    def _submit_write(
        self, request: Write | WriteGroup, access_version: int, on_done: OnDone
    ) -> None:
        if access_version == self._node.access_records.access_version:
            self._node.submit(request, on_done)
        else:
            on_done(_OUTDATED)

    def _on_group_written(
        self,
        number: int,
        group: int,
        request: WriteGroup,
        access_version: int,
        outcome: BatchOutcome | Exception | None,
    ) -> None:
        commands = request.commands
        self._send_stages(number, group)
        if isinstance(outcome, Exception):
            self._respond(WRITE_RESULT, number, group, 0, [encode_error(outcome)] * len(commands))
        elif outcome is not None:
            self._respond(WRITE_RESULT, number, group, 0, outcome.raw_results)
        else:
            for position, key in enumerate(keys_written(commands)):
                write = Write(
                    commands[position], key, request.timeout_seconds, request.authors[position]
                )
                on_done = partial(self._on_written, number, group, position)
                self._submit_write(write, access_version, on_done)

    def _on_written(
        self, number: int, group: int, position: int, outcome: Result | Exception
    ) -> None:
        self._send_stages(number, group)
        encoded: tuple[object, ...]
        if isinstance(outcome, Exception):
            encoded = encode_error(outcome)
        else:
            existed, create_index, mod_index, version, status, replayed, revision, counts = outcome
            flags = status << 1 | existed | (REPLAYED if replayed else 0)
            encoded = flags, create_index, mod_index, version, revision, counts
        self._respond(WRITE_RESULT, number, group, position, [encoded])

    def _read(self, number: int, level: int, timeout_seconds: float, keys: list[bytes]) -> None:
        request = ReadGroup(keys, CONSISTENCIES[level], timeout_seconds)
        self._node.submit(request, partial(self._on_read, number))

    def _on_read(self, number: int, outcome: tuple[list[object], int] | Exception) -> None:
        self._send_stages(number, None)
        fields = (encode_error(outcome), 0) if isinstance(outcome, Exception) else outcome
        self._respond(READ_RESULT, number, *fields)

    def _query(self, number: int, name: str, argument: Any) -> None:  # noqa: ANN401 - depends on it
        result: object
        if name == "session":
            session = self._node.session(argument)
            result = None if session is None else tuple(session)
        else:
            result = self._node.seconds_left(Expiry(*argument))
        self._channel.send((QUERY_RESULT, number, result))

    def _count(self, samples: list[Sample]) -> None:
        for sample in samples:
            self._node.load_meter.sink(sample)

    def _add_slow(self, *fields: Any) -> None:  # noqa: ANN401 - those of the record
        self._slow_log.add_slow(SlowRequest(*fields))

    def _send_stages(self, number: int, group: int | None) -> None:
        """Send the stages of the batch that has just completed, if it has waited for long."""
        wait = delivery.completion and delivery.completion[2]
        started_at = wait.started_at if wait else monotonic() - delivery.lookup_seconds
        if (seconds := monotonic() - started_at) >= self._split_seconds:
            stages = Trace.of_callback(started_at).stages(seconds)
            self._channel.send(
                (STAGES, number, group, (stages.replication, stages.disk, stages.apply))
            )

    def _respond(self, *message: object) -> None:
        self.send_state()  # first, because the response may depend on it
        self._channel.send(message)

    def send_state(self) -> None:
        """Send the access records and the node's state, if they have changed."""
        node = self._node
        records = node.access_records
        if records.access_version != self._access_version:
            self._access_version = records.access_version
            self._channel.send((ACCESS, self._access_version, dict(records.access())))
        state = (
            node.applied_index, node.revision, node.leader_id, node.term, node.compacted,
            node.supports_sessions, node.supports_history, node.cluster_id, node.member_id,
            self._authorizes,
        )  # fmt: skip
        if state != self._state:
            self._state = state
            self._channel.send((STATE, *state))

"""Serves connections in a node with frontends, and moves them between the processes."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from anchor.api.frontend import balancing
from anchor.api.frontend.remote_store import Elsewhere
from anchor.api.http.fast_parser import CALL_PREFIX
from anchor.api.ipc.tls_relay import Relays
from anchor.api.net.connections import NEVER, Connection
from anchor.api.server.dispatch import Conversations

if TYPE_CHECKING:
    import socket

    from anchor.api.http.fast_parser import Plain
    from anchor.api.ipc.fd_passing import Passage, Passed
    from anchor.api.net.connections import Connections
    from anchor.api.net.shared_counters import SharedConnections
    from anchor.api.net.tls_accept import Entrance
    from anchor.api.server.callback_path import Server
    from anchor.api.server.dispatch import GunicornWorker
    from anchor.etcd.grpc import Door


class FrontConversations(Conversations):
    """Serves single-key requests in a frontend, and hands other connections to the main process."""

    def __init__(
        self,
        worker: GunicornWorker,
        connections: SharedConnections,
        door: Door,
        entrance: Entrance | None,
        passage: Passage,
    ) -> None:
        super().__init__(worker, connections, door, entrance)
        self._shared, self._board = connections, connections.board
        self._passage = passage
        self._relays = Relays(passage)

    def hold(self, listener: socket.socket, client: socket.socket, address: object) -> None:
        """Serve a new connection, or offer it to the main process."""
        may_go = self._entrance is None or balancing.may_encrypt(self._board)
        if may_go and self._offer(Connection(client, address, self.connections)):
            client.close()
        else:
            super().hold(listener, client, address)

    def serve_together(self, server: Server, *, only_raw: bool = False) -> None:
        """Do so, but let greenlets look now and then who should be the owner's."""
        super().serve_together(server, only_raw=only_raw)
        take = self._take
        assert take is not None  # noqa: S101 - it was just made

        def take_most(connection: Connection, heard: bytes) -> bool:
            is_to_look = (connection.served + 1) % balancing.LOOK_EVERY == 0
            return not (is_to_look and balancing.are_few(self._board)) and take(connection, heard)

        self._take = take_most

    def _offer(self, connection: Connection, heard: bytes | None = None) -> bool:
        """Hand a connection to the main process if few clients are active and that does not block."""
        if self._shared.offered >= balancing.FEW or not balancing.are_few(self._board):
            return False
        self._shared.offered += 1
        with suppress(OSError):
            return self._passage.offer(connection, heard)
        return False

    def _serve_plain(self, connection: Connection, buffer: bytes, plain: Plain) -> bytes | None:
        if plain[1].startswith(CALL_PREFIX):
            return self._pass_on(connection, buffer)
        is_to_look = connection.served % balancing.LOOK_EVERY == 0 and not connection.is_encrypted
        if is_to_look and self._offer(connection, buffer):
            return None
        connection.deadline = NEVER
        end = plain[3] + plain[4]
        if len(buffer) < end:
            buffer = self._await_body(connection, buffer, end)
        try:
            return super()._serve_plain(connection, buffer, plain)
        except Elsewhere:
            connection.let_go()
            return self._pass_on(connection, buffer, stays=True)

    def _serve_unusual(
        self, _listener: socket.socket, connection: Connection, buffer: bytes
    ) -> bytes | None:
        return self._pass_on(connection, buffer)

    def _pass_on(
        self, connection: Connection, buffer: bytes, *, stays: bool = False
    ) -> bytes | None:
        """Hand the connection and its unprocessed bytes to the main process; ``pinned``: for good."""
        connection.served -= 1
        if connection.is_encrypted:
            return self._relays.serve(connection, buffer, stays=stays)
        self._passage.give(connection.sock, connection, buffer, stays=stays)
        return None

    def take_back(self, listener: socket.socket, passed: Passed) -> None:
        """Continue with a connection that the main process has handed back."""
        if passed.relay:
            assert passed.heard is not None  # noqa: S101 - the main process has read from it
            self._relays.given_back(passed.relay, passed.sock, passed.heard)
        else:
            connection = Connection(passed.sock, passed.address, self.connections)
            self._go_on(listener, connection, passed)

    def _go_on(self, listener: socket.socket, connection: Connection, passed: Passed) -> None:
        connection.user, connection.served = passed.user, passed.served
        self._hold(listener, connection, passed.heard)


class PassedConnection(Connection):
    """A connection that the main process has received from a frontend."""

    __slots__ = ("passage", "relay", "single_keys", "stays")

    def __init__(self, passed: Passed, connections: Connections, passage: Passage) -> None:
        super().__init__(passed.sock, passed.address, connections)
        self.passage = passage
        self.relay = passed.relay
        self.is_encrypted = passed.relay > 0
        self.stays = passed.stays
        self.single_keys = 0  # consecutive single-key requests


class OwnerConversations(Conversations):
    """Serves the connections that frontends hand off, as if the main process had accepted them."""

    def __init__(
        self,
        worker: GunicornWorker,
        connections: SharedConnections,
        door: Door,
        entrance: Entrance | None = None,
    ) -> None:
        super().__init__(worker, connections, door, entrance)
        self._board = connections.board
        self._taken: set[PassedConnection] = set()

    def serve_together(self, others: Server, *, only_raw: bool = False) -> None:
        """Leave that to front processes: they have most requests for single keys."""

    def take_over(self, listener: socket.socket, passed: Passed, passage: Passage) -> None:
        """Serve a connection until it closes or is handed back."""
        connection = PassedConnection(passed, self.connections, passage)
        connection.user, connection.served = passed.user, passed.served
        is_its_to_encrypt = passed.heard is None and self._entrance is not None
        if is_its_to_encrypt and not balancing.may_encrypt(self._board):  # many arrived at once
            with suppress(OSError):
                if passage.offer(connection, None):
                    connection.close()
                    return
        self._taken.add(connection)
        self._board.owner.encrypted += is_its_to_encrypt
        try:
            self._hold(listener, connection, passed.heard)
        finally:
            self._taken.discard(connection)
            self._board.owner.encrypted -= is_its_to_encrypt

    def end_relays(self) -> None:
        """Close the idle connections whose TLS a frontend terminates."""
        for connection in list(self._taken):
            if connection.relay and not connection.serving:
                connection.expire()

    def _serve_plain(self, connection: Connection, buffer: bytes, plain: Plain) -> bytes | None:
        assert isinstance(connection, PassedConnection)  # noqa: S101 - the main process has no others
        connection.single_keys += 1
        if plain[1].startswith(CALL_PREFIX):
            connection.single_keys = 0
        elif connection.single_keys % balancing.GIVEN_BACK_AFTER == 0 and self._is_better_off(
            connection
        ):
            connection.stays = True
            with suppress(OSError):  # the frontend may have exited
                connection.passage.give(connection.sock, connection, buffer, connection.relay)
                return None
        return super()._serve_plain(connection, buffer, plain)

    def _is_better_off(self, connection: PassedConnection) -> bool:
        """Whether a frontend can and should continue with this connection."""
        if connection.stays or (connection.is_encrypted and not connection.relay):
            return False
        return connection.relay > 0 or balancing.are_many(self._board)

    def _serve_unusual(
        self, listener: socket.socket, connection: Connection, buffer: bytes
    ) -> bytes | None:
        assert isinstance(connection, PassedConnection)  # noqa: S101 - as above
        connection.single_keys = 0
        return super()._serve_unusual(listener, connection, buffer)

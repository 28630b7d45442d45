"""How a client's connection begins where it is encrypted.

Its first byte tells whether it is: a handshake begins with one that no request does. So one port
can take both, for as long as a cluster is on its way from the one to the other.
"""

from __future__ import annotations

import logging
import ssl
from typing import TYPE_CHECKING

import gevent

from anchor.api.net.permissive_warnings import Unready
from anchor.security.credentials import LOOK_SECONDS
from anchor.security.handshakes import BEGINS, SECONDS, shake_hands
from anchor.security.names import user_in
from anchor.security.tls import RECORD_BYTES

if TYPE_CHECKING:
    from anchor.api.net.connections import Connection
    from anchor.security.credentials import Credentials

_log = logging.getLogger("anchor.api")


class Entrance:
    """Lets clients in; ``address`` is where they should have gone."""

    def __init__(self, credentials: Credentials, address: str, *, is_permissive: bool) -> None:
        self._credentials = credentials
        self._is_permissive = is_permissive
        self._plain = Unready("does not encrypt")
        line = f"this port speaks TLS: https://{address}\n".encode()
        self._refusal = (
            b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n"
            b"Connection: close\r\n\r\n%b" % (len(line), line)
        )

    @property
    def failed_handshakes(self) -> dict[str, int]:
        """How many have failed, by who was expected there."""
        return self._credentials.failed_handshakes

    def keep_looking(self) -> None:
        """Take new certificates once they are there, for ever."""
        while True:
            gevent.sleep(LOOK_SECONDS)
            self._credentials.look()

    def admit(self, connection: Connection) -> bytes | None:
        """Begin; gives what the client has said already, or None if that is all. Raises OSError."""
        if self._is_permissive:  # it may be one that rests, as without encryption
            connection.allow(connection.connections.limits.idle_timeout)
        else:
            connection.sending = True  # when its time is up, all of it ends
            connection.allow(SECONDS)
        heard = connection.sock.recv(RECORD_BYTES)
        if not heard:
            self._credentials.failed_handshakes["client"] += connection.expired
            return None
        if not heard.startswith(BEGINS):
            if self._is_permissive:
                self._plain.note(connection.host)
                return heard
            self._credentials.failed_handshakes["client"] += 1
            connection.send(self._refusal)
            connection.linger()
            return None
        if self._is_permissive:
            connection.sending = True
            connection.allow(SECONDS)
        return self._shake_hands(connection, heard)

    def _shake_hands(self, connection: Connection, heard: bytes) -> bytes | None:
        current = self._credentials.current
        try:
            secured = shake_hands(
                connection.sock,
                current.for_client(heard),
                heard,
                lambda: connection.expired,
                is_quick=current.is_quick,
            )
        except OSError as error:
            self._credentials.failed_handshakes["client"] += 1
            if not isinstance(error, ssl.SSLError):  # its time was up, or it has gone
                raise
            _log.debug("no handshake with %s: %s", connection.address, error.reason or error)
            return None
        stream, heard = secured.over(connection.raw)
        connection.encrypt(stream)
        connection.user = user_in(secured.uris)
        return heard

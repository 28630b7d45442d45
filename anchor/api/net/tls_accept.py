"""The server side of the TLS handshake on client connections.

The first byte distinguishes a handshake from an HTTP request, so one port can accept both while a
cluster migrates to TLS.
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
    """Accepts client connections. ``address`` is named in the error sent to plain HTTP clients."""

    def __init__(self, credentials: Credentials, address: str, *, is_permissive: bool) -> None:
        self._credentials = credentials
        self._is_permissive = is_permissive
        self._plain = Unready("does not use TLS")
        line = f"this port requires TLS: https://{address}\n".encode()
        self._refusal = (
            b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n"
            b"Connection: close\r\n\r\n%b" % (len(line), line)
        )

    @property
    def failed_handshakes(self) -> dict[str, int]:
        """The number of failed handshakes, by the kind of peer expected."""
        return self._credentials.failed_handshakes

    def keep_looking(self) -> None:
        """Reload the certificates whenever their files change. Runs forever."""
        while True:
            gevent.sleep(LOOK_SECONDS)
            self._credentials.look()

    def admit(self, connection: Connection) -> bytes | None:
        """Do the handshake; return the request bytes read so far, or None to close.

        Raises OSError.
        """
        if self._is_permissive:  # a plain client may stay idle before its first request
            connection.allow(connection.connections.limits.idle_timeout)
        else:
            connection.sending = True  # so that a timeout closes both directions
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
            if not isinstance(error, ssl.SSLError):  # a timeout or a disconnect
                raise
            _log.debug(
                "TLS handshake with %s failed: %s", connection.address, error.reason or error
            )
            return None
        stream, heard = secured.over(connection.raw)
        connection.encrypt(stream)
        connection.user = user_in(secured.uris)
        return heard

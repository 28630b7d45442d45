"""The server side of the TLS handshake on client connections.

The first byte distinguishes a handshake from an HTTP request, so one port can accept both while a
cluster migrates to TLS.
"""

from __future__ import annotations

import logging
import ssl
import time
from typing import TYPE_CHECKING

import gevent

from anchor.api.net.permissive_warnings import PermissiveModeWarner
from anchor.conventions.warning_limiter import WarningLimiter
from anchor.security.credentials import RELOAD_SECONDS
from anchor.security.tls import RECORD_BYTES
from anchor.security.tls_handshake import HANDSHAKE_PREFIX, HANDSHAKE_TIMEOUT_SECONDS, run_handshake

if TYPE_CHECKING:
    from anchor.api.net.connection import Connection
    from anchor.security.credentials import Credentials

_log = logging.getLogger("anchor.api")

_WARNING_SECONDS = 60.0  # the least time between warnings about client certificates
_NO_ISSUER = {20, 21}  # X509_V_ERR_…


class TlsAcceptor:
    """Accepts client connections. ``address`` is named in the error sent to plain HTTP clients."""

    def __init__(self, credentials: Credentials, address: str, *, is_permissive: bool) -> None:
        self._credentials = credentials
        self._is_permissive = is_permissive
        self._warnings = WarningLimiter(_WARNING_SECONDS)
        self._plaintext_warner = PermissiveModeWarner("does not use TLS")
        # Clients recognize the start of this text.
        line = f"this port speaks TLS: https://{address}\n".encode()
        self._tls_required_response = (
            b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n"
            b"Connection: close\r\n\r\n%b" % (len(line), line)
        )

    @property
    def failed_handshakes(self) -> dict[str, int]:
        """The number of failed handshakes, by the kind of peer expected."""
        return self._credentials.failed_handshakes

    def reload_forever(self) -> None:
        """Reload the certificates whenever their files change. Runs forever."""
        while True:
            gevent.sleep(RELOAD_SECONDS)
            self._credentials.reload_if_changed()

    def accept(self, connection: Connection) -> bytes | None:
        """Do the handshake; return the request bytes read so far, or None to close.

        Raises OSError.
        """
        if self._is_permissive:  # a plain client may stay idle before its first request
            connection.set_timeout(connection.connections.limits.idle_timeout)
        else:
            connection.sending = True  # so that a timeout closes both directions
            connection.set_timeout(HANDSHAKE_TIMEOUT_SECONDS)
        received = connection.sock.recv(RECORD_BYTES)
        if not received:
            self._credentials.failed_handshakes["client"] += connection.expired
            return None
        if not received.startswith(HANDSHAKE_PREFIX):
            if self._is_permissive:
                self._plaintext_warner.warn(connection.host)
                return received
            self._credentials.failed_handshakes["client"] += 1
            connection.send(self._tls_required_response)
            connection.linger()
            return None
        if self._is_permissive:
            connection.sending = True
            connection.set_timeout(HANDSHAKE_TIMEOUT_SECONDS)
        return self._handshake(connection, received)

    def _handshake(self, connection: Connection, received: bytes) -> bytes | None:
        current = self._credentials.current
        try:
            handshake = run_handshake(
                connection.sock,
                current.for_client(received),
                received,
                lambda: connection.expired,
                has_fast_key=current.has_fast_key,
            )
        except OSError as error:
            self._credentials.failed_handshakes["client"] += 1
            if not isinstance(error, ssl.SSLError):  # a timeout or a disconnect
                raise
            self._log_failure(connection, error)
            return None
        stream, received = handshake.into_stream(connection.raw)
        connection.start_tls(stream)
        connection.user = current.identities.user_of(handshake.certificate)
        return received

    def _log_failure(self, connection: Connection, error: ssl.SSLError) -> None:
        """Warn of a rejected certificate, because the alert does not give the client the reason."""
        now = time.monotonic()
        if isinstance(error, ssl.SSLCertVerificationError) and self._warnings.allow(now):
            reason = error.verify_message
            if error.verify_code in _NO_ISSUER:
                reason = "its CA is not trusted, or an intermediate certificate is missing"
            _log.warning("rejected the client certificate of %s: %s", connection.host, reason)
        else:
            _log.debug(
                "TLS handshake with %s failed: %s", connection.address, error.reason or error
            )

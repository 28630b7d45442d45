"""Mutual TLS between nodes.

Each side presents a certificate that lists node IDs, and these are verified instead of the host
name. The dialing side rejects a certificate without the expected ID, and :class:`PeerAuthenticator`
rejects messages whose sender the certificate does not cover. User certificates contain no node ID.
An ordinary certificate that :mod:`anchor.security.identities` accepts covers every ID.

While TLS is being enabled or disabled, a cluster has nodes of both kinds. A permissive node accepts
plaintext connections, and redials in plaintext if a peer does not support TLS. Every dial tries TLS
first, because the peer may have restarted in strict mode since the last one.
"""

from __future__ import annotations

import logging
import ssl
from contextlib import suppress
from socket import SHUT_WR
from typing import TYPE_CHECKING

import gevent

from anchor.http2.frames import PREFACE
from anchor.http2.grpc_framing import TIMED_OUT, CallFailed, Status
from anchor.security.identities import NotANode
from anchor.security.names import covers_node
from anchor.security.tls import RECORD_BYTES
from anchor.security.tls_handshake import HANDSHAKE_PREFIX, HANDSHAKE_TIMEOUT_SECONDS, run_handshake
from anchor.transport.rpc.connection import PEER_WITHOUT_TLS, Handshake, describe_error

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable

    from anchor.security.credentials import Credentials, TlsContexts
    from anchor.security.tls_handshake import TlsHandshake

_log = logging.getLogger("anchor.transport")

_DRAIN_SECONDS = 1.0
_PAUSE_SECONDS = 0.01
_NO_TLS = "WRONG_VERSION_NUMBER"  # OpenSSL's error for a plaintext response
_TLS_REQUIRED_HTTP_RESPONSE = (
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n"
    b"this port is for cluster nodes and requires mutual TLS.\n"
)
_TLS_REQUIRED = (
    "the peer requires TLS; start this node with --secure, which needs a version that supports "
    "it, or the peer with --secure-mode permissive"
)


class PeerTls:
    """Performs the TLS handshakes of peer connections.

    ``on_rejected`` is called with the host and the reason when this node rejects a peer, and
    ``on_rejected_by_peer`` when a peer that dialed this node rejects it. ``warn`` reports all
    rejected peers to the operator, including those rejected after the handshake.
    """

    def __init__(self, credentials: Credentials, *, is_permissive: bool) -> None:
        self._credentials = credentials
        self._is_permissive = is_permissive
        self.on_rejected: Callable[[str, str], None] = lambda _host, _reason: None
        self.on_rejected_by_peer: Callable[[str, str], None] = lambda _host, _reason: None
        self.warn: Callable[[str], None] = _log.warning

    def _reject(self, host: str, reason: str) -> None:
        self._credentials.failed_handshakes["node"] += 1
        self.on_rejected(host, reason)

    def accept(self, sock: socket.socket, host: str) -> Handshake | None:
        """Perform the server's handshake. Return None if the socket should be closed."""
        try:
            with gevent.Timeout(HANDSHAKE_TIMEOUT_SECONDS, TimeoutError()):
                return self._accept(sock, host)
        except ssl.SSLError as error:
            self._reject(host, describe_error(error))
            _drain(sock)
        except OSError:
            pass  # the peer disconnected
        return None

    def _accept(self, sock: socket.socket, host: str) -> Handshake | None:
        received = sock.recv(RECORD_BYTES)
        if not received:
            return None
        if not received.startswith(HANDSHAKE_PREFIX):
            if self._is_permissive:
                return Handshake(received=received)
            self._reject(host, PEER_WITHOUT_TLS)
            if PREFACE.startswith(received[: len(PREFACE)]):
                return Handshake(received=received, rejection=_TLS_REQUIRED)
            sock.sendall(_TLS_REQUIRED_HTTP_RESPONSE)
            return None
        current = self._credentials.current
        tls_session = run_handshake(sock, current.for_nodes, received, is_peer=True)
        nodes, rejection = _identify(current, tls_session)
        if rejection:
            self._reject(host, rejection)
        return Handshake(tls_session, nodes=nodes, rejection=rejection)

    def connect(
        self, sock: socket.socket, address: tuple[str, int], expected_id: str
    ) -> Handshake | None:
        """Perform the client's handshake with ``expected_id``, or with any node if that is empty.

        Return None if the address must be redialed in plaintext. Raises CallFailed.
        """
        current = self._credentials.current
        try:
            with gevent.Timeout(HANDSHAKE_TIMEOUT_SECONDS, TimeoutError(TIMED_OUT)):
                tls_session = run_handshake(sock, current.to_nodes, is_peer=True)
        except OSError as error:
            if self._is_permissive and getattr(error, "reason", _NO_TLS) == _NO_TLS:
                return None
            raise CallFailed(Status.UNAVAILABLE, describe_error(error)) from None
        nodes, rejection = _identify(current, tls_session)
        if nodes and expected_id and not covers_node(nodes, expected_id):
            rejection = (
                f"expected {expected_id} at {address[0]}:{address[1]}, but its "
                f"certificate is for {', '.join(sorted(nodes))[:200]}; "
                "check --advertise and --port on both nodes"
            )
        return Handshake(tls_session, nodes=nodes, rejection=rejection)


def _drain(sock: socket.socket) -> None:
    """Let the peer read the TLS alert: closing a socket with unread data would reset it."""
    with suppress(OSError), gevent.Timeout(_DRAIN_SECONDS, TimeoutError()):
        sock.shutdown(SHUT_WR)
        while sock.recv(RECORD_BYTES):
            # yield, so that the timeout also stops a peer that keeps sending
            gevent.sleep(_PAUSE_SECONDS)


def _identify(contexts: TlsContexts, handshake: TlsHandshake) -> tuple[frozenset[str], str]:
    """Return the node IDs of the peer's certificate, or else the reason to reject it."""
    try:
        return contexts.identities.nodes_of(handshake.session), ""
    except NotANode as error:
        return frozenset(), f"not a node certificate: {error}"

"""Mutual TLS between nodes.

Each side presents a certificate that lists node IDs, and these are verified instead of the host
name. The dialing side rejects a certificate without the expected ID, and :class:`PeerAuthenticator`
rejects messages whose sender the certificate does not cover. User certificates contain no node ID.

While TLS is being enabled or disabled, a cluster has nodes of both kinds. A permissive node accepts
plaintext connections, and redials in plaintext if a peer does not support TLS.
"""

from __future__ import annotations

import logging
import ssl
import time
from contextlib import suppress
from socket import SHUT_WR
from typing import TYPE_CHECKING

import gevent

from anchor.security.handshakes import BEGINS, SECONDS, shake_hands
from anchor.security.names import ANY_NODE, holds_for, nodes_in
from anchor.security.tls import RECORD_BYTES
from anchor.transport.rpc.http2 import PREFACE
from anchor.transport.rpc.status import TOO_LATE, CallFailed, Status
from anchor.transport.rpc.wire import NOT_ENCRYPTED, Met, why

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable

    from anchor.security.credentials import Credentials

_log = logging.getLogger("anchor.transport")

_READS_SECONDS = 1.0
_PAUSE_SECONDS = 0.01
_PLAIN_SECONDS = 10.0  # how long to remember that an address does not support TLS
_NO_TLS = "WRONG_VERSION_NUMBER"  # OpenSSL's error for a plaintext response
_FOR_OTHERS = (
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n"
    b"this port is for cluster nodes and requires mutual TLS.\n"
)
_FOR_NODES = (
    "the peer requires TLS; start this node with --secure, which needs a version that supports "
    "it, or the peer with --secure-mode permissive"
)


class Encryption:
    """Performs the TLS handshakes of peer connections.

    ``on_rejected`` is called with the host and the reason when this node rejects a peer, and
    ``on_rejected_by_peer`` when a peer that dialed this node rejects it. ``warn`` reports all
    rejected peers to the operator, including those rejected after the handshake.
    """

    def __init__(self, credentials: Credentials, *, is_permissive: bool) -> None:
        self._credentials = credentials
        self._is_permissive = is_permissive
        self._plain: dict[object, float] = {}  # address -> until when to dial it in plaintext
        self.on_refused: Callable[[str, str], None] = lambda _host, _why: None
        self.on_refusal: Callable[[str, str], None] = lambda _host, _why: None
        self.say: Callable[[str], None] = _log.warning

    def _refuse(self, host: str, why: str) -> None:
        self._credentials.failed_handshakes["node"] += 1
        self.on_refused(host, why)

    # --- Incoming connections ---

    def accept(self, sock: socket.socket, host: str) -> Met | None:
        """Perform the server's handshake. Return None if the socket should be closed."""
        try:
            with gevent.Timeout(SECONDS, TimeoutError()):
                return self._accept(sock, host)
        except ssl.SSLError as error:
            self._refuse(host, why(error))
            _let_read(sock)
        except OSError:
            pass  # the peer disconnected
        return None

    def _accept(self, sock: socket.socket, host: str) -> Met | None:
        heard = sock.recv(RECORD_BYTES)
        if not heard:
            return None
        if not heard.startswith(BEGINS):
            if self._is_permissive:
                return Met(heard=heard)
            self._refuse(host, NOT_ENCRYPTED)
            if PREFACE.startswith(heard[: len(PREFACE)]):
                return Met(heard=heard, refusal=_FOR_NODES)
            sock.sendall(_FOR_OTHERS)
            return None
        secured = shake_hands(sock, self._credentials.current.for_nodes, heard)
        nodes = nodes_in(secured.uris)
        refusal = "" if nodes else f"not a node certificate: it is for {_shown(secured.uris)}"
        if refusal:
            self._refuse(host, refusal)
        return Met(secured, nodes=nodes, refusal=refusal)

    # --- Outgoing connections ---

    def is_plain(self, where: tuple[str, int]) -> bool:
        """Return whether to dial in plaintext, because the address recently did not support TLS."""
        return self._is_permissive and self._plain.get(where, 0.0) > time.monotonic()

    def meet(self, sock: socket.socket, where: tuple[str, int], expected: str) -> Met | None:
        """Perform the client's handshake with ``expected_id``, or with any node if that is empty.

        Return None if the address must be redialed in plaintext. Raises CallFailed.
        """
        try:
            with gevent.Timeout(SECONDS, TimeoutError(TOO_LATE)):
                secured = shake_hands(sock, self._credentials.current.to_nodes)
        except OSError as error:
            if self._is_permissive and getattr(error, "reason", _NO_TLS) == _NO_TLS:
                self._plain[where] = time.monotonic() + _PLAIN_SECONDS
                return None
            raise CallFailed(Status.UNAVAILABLE, why(error)) from None
        nodes = nodes_in(secured.uris)
        refusal = ""
        if not nodes or (expected and not holds_for(nodes, expected)):
            refusal = (
                f"expected {expected or 'a node'} at {where[0]}:{where[1]}, but its certificate "
                f"is for {_shown(secured.uris)}; check --advertise and --port on both nodes"
            )
        return Met(secured, nodes=nodes, refusal=refusal)


def _let_read(sock: socket.socket) -> None:
    """Let the peer read the TLS alert: closing a socket with unread data would reset it."""
    with suppress(OSError), gevent.Timeout(_READS_SECONDS, TimeoutError()):
        sock.shutdown(SHUT_WR)
        while sock.recv(RECORD_BYTES):
            # yield, so that the timeout also stops a peer that keeps sending
            gevent.sleep(_PAUSE_SECONDS)


def _shown(uris: list[str]) -> str:
    named = ["any node" if node == ANY_NODE else node for node in sorted(nodes_in(uris))] or uris
    return ", ".join(named)[:200] or "nobody"

"""Nodes prove to each other who they are.

Each side shows a certificate with the ids of nodes in it, and the id counts, not the name that was
dialled: whoever dials a member refuses another, and what comes under a name that the certificate
does not have is refused by :class:`Admission`. A user's certificate has no such id.

A cluster that becomes secure, or stops being so, has nodes of both kinds for a while. Those that
are permissive take what comes, and dial once more without encryption whoever does not know it.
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
_PLAIN_SECONDS = 10.0  # for so long it is remembered who knows no encryption
_NO_TLS = "WRONG_VERSION_NUMBER"  # what OpenSSL makes of an answer in plain text
_FOR_OTHERS = (
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n"
    b"this port speaks TLS, between nodes that have certificates.\n"
)
_FOR_NODES = (
    "it takes encrypted connections alone; start this node with --secure, which needs a version "
    "that has it, or that one with --secure-mode permissive"
)


class Encryption:
    """Begins connections.

    ``on_refused`` is told of whom we refuse: a host, and why; ``on_refusal`` of who has dialled
    this node and refuses it.

    ``say`` lets people know of all who are refused, here or later.
    """

    def __init__(self, credentials: Credentials, *, is_permissive: bool) -> None:
        self._credentials = credentials
        self._is_permissive = is_permissive
        self._plain: dict[object, float] = {}  # addresses, and until when nothing else is tried
        self.on_refused: Callable[[str, str], None] = lambda _host, _why: None
        self.on_refusal: Callable[[str, str], None] = lambda _host, _why: None
        self.say: Callable[[str], None] = _log.warning

    def _refuse(self, host: str, why: str) -> None:
        self._credentials.failed_handshakes["node"] += 1
        self.on_refused(host, why)

    # ----------------------------------------------------------------- who comes to us

    def accept(self, sock: socket.socket, host: str) -> Met | None:
        """Meet whoever has connected to us; None if that is to be closed."""
        try:
            with gevent.Timeout(SECONDS, TimeoutError()):
                return self._accept(sock, host)
        except ssl.SSLError as error:
            self._refuse(host, why(error))
            _let_read(sock)
        except OSError:
            pass  # it is gone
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
        refusal = "" if nodes else f"the certificate is {_shown(secured.uris)}'s, who is no node"
        if refusal:
            self._refuse(host, refusal)
        return Met(secured, nodes=nodes, refusal=refusal)

    # ----------------------------------------------------------------- whom we dial

    def is_plain(self, where: tuple[str, int]) -> bool:
        """Whether to dial it without encryption, as it was found to know none a moment ago."""
        return self._is_permissive and self._plain.get(where, 0.0) > time.monotonic()

    def meet(self, sock: socket.socket, where: tuple[str, int], expected: str) -> Met | None:
        """Meet whom we have dialled: any node, or the one ``expected``.

        None if it has to be dialled again, as it does not encrypt. Raises CallFailed.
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
                f"{expected or 'a node'} should be at {where[0]}:{where[1]}, and the certificate "
                f"there is {_shown(secured.uris)}'s; see the --advertise and --port of both"
            )
        return Met(secured, nodes=nodes, refusal=refusal)


def _let_read(sock: socket.socket) -> None:
    """Let it read why: who closes on what the other one has said resets the connection."""
    with suppress(OSError), gevent.Timeout(_READS_SECONDS, TimeoutError()):
        sock.shutdown(SHUT_WR)
        while sock.recv(RECORD_BYTES):
            gevent.sleep(_PAUSE_SECONDS)  # who sends and sends would never let it end


def _shown(uris: list[str]) -> str:
    named = ["any node" if node == ANY_NODE else node for node in sorted(nodes_in(uris))] or uris
    return ", ".join(named)[:200] or "nobody"

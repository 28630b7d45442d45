"""The identity that a handshake establishes, and where its steps run."""

from __future__ import annotations

import ssl
import threading
import time
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

import gevent
import pytest
from gevent import socket as green

from anchor.security import tls_handshake
from anchor.security.credentials import TlsContexts, load
from anchor.security.names import uris_in, user_in
from anchor.security.tls import RECORD_BYTES
from anchor.security.tls_handshake import TlsHandshake, run_handshake
from tests.support.security.pki import create_pki, files_in

YEARS_SECONDS = 10 * 365 * 86_400


def handshake_in_memory(
    contexts_by_role: TlsContexts, context: ssl.SSLContext, session: ssl.SSLSession | None
) -> tuple[ssl.SSLObject, TlsHandshake]:
    """Run a handshake in memory, optionally resuming a session, and return both sides."""
    handshake = TlsHandshake(contexts_by_role.for_clients, is_server=True)
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(to_client, to_server, server_hostname="localhost", session=session)
    is_done: bool | OSError = False
    while is_done is False:
        with suppress(ssl.SSLWantReadError):
            client.do_handshake()
        outgoing, is_done = handshake.step(to_server.read())
        to_client.write(outgoing)
    assert is_done is True
    client.do_handshake()
    return client, handshake


def test_a_resumed_session_has_no_identity_after_its_certificate_expires(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """TLS 1.2 resumes sessions for two hours without presenting the certificate again."""
    directory = create_pki(tmp_path / "s", "node1", users=("bob",))
    contexts_by_role = load(files_in(directory / "node1"), "node1")
    context = ssl.create_default_context(cafile=directory / "ca.crt")
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    user = directory / "user-bob"
    context.load_cert_chain(user / "client.crt", user / "client.key")
    first, seen = handshake_in_memory(
        contexts_by_role, context, None
    )  # keep it: dropping a connection drops its session
    assert user_in(uris_in(seen.certificate)) == "bob"
    again, seen_again = handshake_in_memory(contexts_by_role, context, first.session)
    assert again.session_reused
    assert seen_again.certificate == seen.certificate
    later = time.time() + YEARS_SECONDS
    monkeypatch.setattr(tls_handshake, "time", SimpleNamespace(time=lambda: later))
    again, seen_again = handshake_in_memory(contexts_by_role, context, first.session)
    assert again.session_reused
    assert not seen_again.certificate


def run_client(context: ssl.SSLContext, sock: green.socket) -> None:
    """Run the client side of a handshake."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(to_client, to_server, server_hostname="localhost")
    while True:
        try:
            client.do_handshake()
        except ssl.SSLWantReadError:
            sock.sendall(to_server.read())
            to_client.write(sock.recv(RECORD_BYTES))
        else:
            sock.sendall(to_server.read())
            return


class Steps(NamedTuple):
    """Where the server ran the two steps of a TLS 1.2 handshake: "inline" or in a "thread"."""

    hello: str
    finish: str


class StepRecorder:
    """Runs handshakes and records where each step ran.

    Its clock advances only by one second per step.
    """

    def __init__(self, contexts_by_role: TlsContexts, monkeypatch: pytest.MonkeyPatch) -> None:
        self._loaded = contexts_by_role
        self.now = 1.0
        hub, step = threading.get_ident(), TlsHandshake.step
        self._steps: dict[int, list[str]] = {}

        def recording_step(
            handshake: TlsHandshake, received: bytes
        ) -> tuple[bytes, bool | OSError]:
            self.now += 1
            steps = self._steps.setdefault(id(handshake), [])
            steps.append("inline" if threading.get_ident() == hub else "thread")
            return step(handshake, received)

        monkeypatch.setattr(TlsHandshake, "step", recording_step)
        monkeypatch.setattr(tls_handshake, "_pools", [])
        clock = SimpleNamespace(perf_counter=lambda: self.now, time=time.time)
        monkeypatch.setattr(tls_handshake, "time", clock)

    def run(self, *contexts: ssl.SSLContext, has_fast_key: bool = True) -> list[Steps]:
        """Handshake with one client per context, all arriving in the same loop iteration."""

        def serve(context: ssl.SSLContext) -> TlsHandshake:
            ours, theirs = green.socketpair()
            with ours, theirs:
                client = gevent.spawn(run_client, context, theirs)
                hello = ours.recv(RECORD_BYTES)
                barrier.append(hello)
                while len(barrier) < len(contexts):
                    gevent.sleep(0)
                handshake = run_handshake(
                    ours, self._loaded.for_clients, hello, has_fast_key=has_fast_key
                )
                client.get()
                return handshake

        barrier: list[bytes] = []
        served = [gevent.spawn(serve, context) for context in contexts]
        return [Steps(*self._steps.pop(id(each.get()))) for each in served]


def test_a_single_hello_runs_inline_and_a_burst_runs_in_threads(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Client certificates and slow keys always use threads."""
    directory = create_pki(tmp_path / "s", "node1", users=("bob",))
    anonymous, bob = (ssl.create_default_context(cafile=directory / "ca.crt") for _ in range(2))
    user = directory / "user-bob"
    bob.load_cert_chain(user / "client.crt", user / "client.key")
    for each in (anonymous, bob):  # two steps; with TLS 1.3 the number depends on the groups
        each.maximum_version = ssl.TLSVersion.TLSv1_2
    contexts_by_role = load(files_in(directory / "node1"), "node1")
    assert contexts_by_role.has_fast_key
    steps = StepRecorder(contexts_by_role, monkeypatch)
    assert steps.run(anonymous) == [Steps(hello="inline", finish="inline")]
    steps.now += 10
    assert steps.run(anonymous, anonymous, anonymous) == [
        Steps(hello="inline", finish="inline"),
        Steps(hello="thread", finish="inline"),
        Steps(hello="thread", finish="inline"),
    ]
    steps.now += 10
    assert steps.run(bob) == [Steps(hello="inline", finish="thread")]
    steps.now += 10
    assert steps.run(anonymous, has_fast_key=False) == [Steps(hello="thread", finish="inline")]


def test_peers_connect_while_clients_hold_every_slot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    contexts = load(files_in(create_pki(tmp_path / "s", "node1") / "node1"), "node1")
    pool = tls_handshake._HandshakePool()
    monkeypatch.setattr(tls_handshake, "_pools", [pool])
    while not tls_handshake.has_handshake_backlog():
        pool.client_slots.acquire()
    ours, theirs = green.socketpair()
    with ours, theirs, gevent.Timeout(30):
        dialer = gevent.spawn(run_handshake, theirs, contexts.to_nodes, is_peer=True)
        accepted = run_handshake(ours, contexts.for_nodes, ours.recv(RECORD_BYTES), is_peer=True)
        assert accepted.certificate == dialer.get().certificate

"""The identity that a handshake establishes, and where its steps run."""

from __future__ import annotations

import ssl
import threading
import time
from contextlib import suppress
from types import SimpleNamespace
from typing import TYPE_CHECKING

import gevent
from gevent import socket as green

from anchor.security import handshakes
from anchor.security.credentials import load
from anchor.security.handshakes import Secured, run_handshake
from anchor.security.tls import RECORD_BYTES
from tests.security.folders import files_in, made_in

if TYPE_CHECKING:
    from pathlib import Path

    import pytest

    from anchor.security.credentials import TlsContexts

YEARS_SECONDS = 10 * 365 * 86_400


def meet(
    loaded: TlsContexts, context: ssl.SSLContext, session: ssl.SSLSession | None
) -> tuple[ssl.SSLObject, Secured]:
    """Run a handshake in memory, optionally resuming a session, and return both sides."""
    secured = Secured(loaded.for_clients, is_server=True)
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(back, there, server_hostname="localhost", session=session)
    is_done: bool | OSError = False
    while is_done is False:
        with suppress(ssl.SSLWantReadError):
            client.do_handshake()
        said, is_done = secured.step(there.read())
        back.write(said)
    assert is_done is True
    client.do_handshake()
    return client, secured


def test_who_takes_a_session_up_again_is_nobody_once_its_certificate_has_ended(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """TLS 1.2 resumes sessions for two hours without presenting the certificate again."""
    directory = made_in(tmp_path / "s", "node1", users=("bob",))
    loaded = load(files_in(directory / "node1"), "node1")
    context = ssl.create_default_context(cafile=directory / "ca.crt")
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    user = directory / "user-bob"
    context.load_cert_chain(user / "client.crt", user / "client.key")
    first, seen = meet(loaded, context, None)  # keep it: dropping a connection drops its session
    assert seen.uris == ["urn:anchor:user:bob"]
    again, seen_again = meet(loaded, context, first.session)
    assert again.session_reused
    assert seen_again.uris == seen.uris
    later = time.time() + YEARS_SECONDS
    monkeypatch.setattr(handshakes, "time", SimpleNamespace(time=lambda: later))
    again, seen_again = meet(loaded, context, first.session)
    assert again.session_reused
    assert seen_again.uris == []


def greet(context: ssl.SSLContext, sock: green.socket) -> None:
    """Run the client side of a handshake."""
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(back, there, server_hostname="localhost")
    while True:
        try:
            client.do_handshake()
        except ssl.SSLWantReadError:
            sock.sendall(there.read())
            back.write(sock.recv(RECORD_BYTES))
        else:
            sock.sendall(there.read())
            return


class Steps:
    """Runs handshakes and records, for each step, whether it ran on the hub.

    Its clock advances only by one second per step.
    """

    def __init__(self, loaded: TlsContexts, monkeypatch: pytest.MonkeyPatch) -> None:
        self._loaded = loaded
        self.now = 1.0
        hub, go_on = threading.get_ident(), Secured.step
        self.on_hub: dict[int, list[bool]] = {}

        def noted(secured: Secured, heard: bytes) -> tuple[bytes, bool | OSError]:
            self.now += 1
            steps = self.on_hub.setdefault(id(secured), [])
            steps.append(threading.get_ident() == hub)
            return go_on(secured, heard)

        monkeypatch.setattr(Secured, "step", noted)
        monkeypatch.setattr(handshakes, "_pools", [])
        clock = SimpleNamespace(perf_counter=lambda: self.now, time=time.time)
        monkeypatch.setattr(handshakes, "time", clock)

    def of(self, *contexts: ssl.SSLContext, is_quick: bool = True) -> list[list[bool]]:
        """Handshake with one client per context, all arriving in the same loop iteration."""

        def serve(context: ssl.SSLContext) -> Secured:
            ours, theirs = green.socketpair()
            with ours, theirs:
                greeting = gevent.spawn(greet, context, theirs)
                hello = ours.recv(RECORD_BYTES)
                barrier.append(hello)
                while len(barrier) < len(contexts):
                    gevent.sleep(0)
                secured = run_handshake(
                    ours, self._loaded.for_clients, hello, has_fast_key=is_quick
                )
                greeting.get()
                return secured

        barrier: list[bytes] = []
        served = [gevent.spawn(serve, context) for context in contexts]
        return [self.on_hub.pop(id(each.get())) for each in served]


def test_the_hub_answers_who_comes_alone_and_threads_answer_a_crowd(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Client certificates and slow keys always use threads."""
    directory = made_in(tmp_path / "s", "node1", users=("bob",))
    nobody, bob = (ssl.create_default_context(cafile=directory / "ca.crt") for _ in range(2))
    user = directory / "user-bob"
    bob.load_cert_chain(user / "client.crt", user / "client.key")
    for each in (nobody, bob):  # two steps; with TLS 1.3 the number depends on the groups
        each.maximum_version = ssl.TLSVersion.TLSv1_2
    loaded = load(files_in(directory / "node1"), "node1")
    assert loaded.has_fast_key
    steps = Steps(loaded, monkeypatch)
    assert steps.of(nobody) == [[True, True]]
    steps.now += 10
    assert steps.of(nobody, nobody, nobody) == [[True, True], [False, True], [False, True]]
    steps.now += 10
    assert steps.of(bob) == [[True, False]]
    steps.now += 10
    assert steps.of(nobody, is_quick=False) == [[False, True]]

"""The probe tells a port whose process is slow from one that is closed or silent."""

from __future__ import annotations

import errno
import socket
from unittest.mock import Mock

import gevent
import pytest

from anchor.transport.outgoing import probe as probing
from anchor.transport.outgoing.probe import ATTEMPTS, ProbeResult, probe


@pytest.fixture
def listener():
    with socket.create_server(("127.0.0.1", 0), backlog=0) as server:
        yield server


@pytest.fixture
def endpoint(listener):
    return listener.family, listener.getsockname()


def test_a_slow_process_a_silent_host_and_a_closed_port_differ(listener, endpoint):
    assert probe(endpoint, 60) is ProbeResult.ACCEPTED  # although nothing calls accept
    gevent.socket.wait_read(listener.fileno())
    assert probe(endpoint, 0.05) is ProbeResult.TIMED_OUT  # a full backlog drops the SYN
    listener.close()
    assert probe(endpoint, 60) is ProbeResult.FAILED


def test_one_response_is_enough_even_if_this_process_sees_it_late(listener, endpoint, monkeypatch):
    waits = []

    def time_out(file, _seconds):
        waits.append(file)
        if len(waits) == ATTEMPTS - 1:
            listener.listen(ATTEMPTS + 1)
        elif len(waits) == ATTEMPTS:
            gevent.socket.wait_write(file)
        raise TimeoutError

    probe(endpoint, 60)  # fills the backlog
    gevent.socket.wait_read(listener.fileno())
    monkeypatch.setattr(probing, "wait_write", time_out)
    assert probe(endpoint, 60) is ProbeResult.ACCEPTED


@pytest.mark.parametrize(
    "close",
    [lambda listener: listener.close(), lambda listener: listener.accept()[0].close()],
    ids=["an exiting process", "a proxy"],
)
def test_a_connection_that_is_closed_at_once_counts_as_refused(listener, endpoint, close):
    result = gevent.spawn(probe, endpoint, 60, awaits_close=True)
    gevent.socket.wait_read(listener.fileno())
    close(listener)
    assert result.get() is ProbeResult.FAILED


def test_a_paused_process_keeps_the_connection_open(endpoint):
    assert probe(endpoint, 0.2, awaits_close=True) is ProbeResult.ACCEPTED


def test_a_lack_of_ports_or_files_is_inconclusive(endpoint, monkeypatch):
    monkeypatch.setattr(probing.Socket, "connect_ex", lambda *_: errno.EADDRNOTAVAIL)
    assert probe(endpoint, 60) is ProbeResult.INCONCLUSIVE
    monkeypatch.setattr(probing, "Socket", Mock(side_effect=OSError(errno.EMFILE, "no files")))
    assert probe(endpoint, 60) is ProbeResult.INCONCLUSIVE


@pytest.mark.parametrize(
    ("code", "result"),
    [(errno.ENETUNREACH, ProbeResult.NO_NETWORK), (errno.EHOSTUNREACH, ProbeResult.FAILED)],
)
def test_a_missing_local_route_differs_from_a_missing_host(endpoint, monkeypatch, code, result):
    monkeypatch.setattr(probing.Socket, "connect_ex", lambda *_: code)
    assert probe(endpoint, 60) is result

"""The delay of the acknowledgements of bandwidth probes."""

from __future__ import annotations

from gevent.queue import Queue

from anchor.etcd.grpc import connection


def test_a_hurried_probe_does_not_wait_for_the_long_delay(monkeypatch) -> None:
    monkeypatch.setattr(connection, "LONG_DELAY_SECONDS", 3600.0)
    written = Queue()
    responder = connection.PingResponder(written.put)
    for _ in range(2):
        responder.hurry()
        responder.acknowledge(connection.PROBE_PAYLOAD)
        responder.hurry()
        responder.hurry()
        assert written.empty()
        assert written.get(timeout=30) == connection.PROBE_PAYLOAD

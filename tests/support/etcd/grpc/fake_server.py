"""A real server process with a fake etcd service, for tests of the gRPC server.

``python -m tests.support.etcd.grpc.fake_server '{}' DIRECTORY`` prints its port and serves. The
requested key selects the behaviour.
"""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable, Iterator

import anchor.etcd.service
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, server_error
from anchor.etcd.services.fast_path import FastPathService
from tests.support.api.serving import SLEEPS, Server, main

KILLED = "a stream was killed"
DONE = "slept long enough"
_log = logging.getLogger("fake")


class FakeGrpcServer(Server):
    """Runs this module in a subprocess."""

    program = "tests.support.etcd.grpc.fake_server"


class FakeService:
    """Implements four methods; the others are UNIMPLEMENTED."""

    def __init__(self, *_: object, **_options: object) -> None:
        self._begun = 0

    def range(self, request: pb.RangeRequest) -> pb.RangeResponse:
        """``sleep-N`` takes N seconds, ``large-N`` returns N bytes; ``bug`` and ``error`` raise."""
        import gevent  # noqa: PLC0415 - after the fork

        word, _, number = request.key.decode().partition("-")
        value = request.key
        if word == "sleep":
            _log.info(SLEEPS)
            gevent.sleep(float(number))
            _log.info(DONE)
        elif word == "large":
            value = b"x" * int(number)
        elif word == "bug":
            raise ZeroDivisionError("a secret")
        elif word == "error":
            raise server_error(Code.OUT_OF_RANGE, "100 % größer\n")
        return pb.RangeResponse(
            header=pb.ResponseHeader(revision=7),
            kvs=[pb.KeyValue(key=request.key, value=value)],
            count=1,
        )

    def put(self, request: pb.PutRequest) -> pb.PutResponse:
        """Return the length of the value as the revision."""
        return pb.PutResponse(header=pb.ResponseHeader(revision=len(request.value)))

    def watch(
        self, requests: Iterator[pb.WatchRequest], send: Callable[[pb.WatchResponse], None]
    ) -> None:
        """Run until killed. The key ``flood`` sends events forever, and ``error`` fails."""
        import gevent  # noqa: PLC0415 - after the fork

        try:
            for number, request in enumerate(requests):
                key = request.create_request.key
                if key == b"error":
                    raise server_error(Code.UNAVAILABLE, "no leader")
                send(pb.WatchResponse(watch_id=number, created=True))
                while key == b"flood":
                    send(pb.WatchResponse(events=[pb.Event(kv=pb.KeyValue(value=b"x" * 10_000))]))
            send(pb.WatchResponse(watch_id=-1))  # signals that the client has half-closed
            gevent.sleep(1000)
        except gevent.GreenletExit:
            _log.info(KILLED)
            raise

    def lease_keep_alive(
        self,
        requests: Iterator[pb.LeaseKeepAliveRequest],
        send: Callable[[pb.LeaseKeepAliveResponse], None],
    ) -> None:
        """Respond to each request, and end with the last."""
        for request in requests:
            send(pb.LeaseKeepAliveResponse(ID=request.ID, TTL=9))


if __name__ == "__main__":
    anchor.etcd.service.EtcdService = FakeService
    FastPathService._submit = lambda *_: False  # it would bypass the service
    sys.exit(main())

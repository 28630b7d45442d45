"""A fake etcd service whose behaviour the request selects.

A watch's key selects what follows ``created``. A keepalive fails for lease 0. Every other method
echoes its request.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator

import gevent

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, server_error

WATCH_ENDED = "the watch is over"


class ScriptedService:
    """The fake service."""

    def __getattr__(self, name: str) -> object:
        return lambda request: request

    def watch(
        self,
        requests: Iterator[pb.WatchRequest],
        send: Callable[[pb.WatchResponse], None],
        **_: object,
    ) -> None:
        """Send ``created``, then act on the key. Log the last key when the watch ends."""
        key = b""
        try:
            for number, request in enumerate(requests):
                if request.HasField("progress_request"):
                    if key == b"idle":
                        send(pb.WatchResponse(watch_id=-1))
                    continue
                key = request.create_request.key
                if key == b"fail":
                    raise server_error(Code.UNAVAILABLE, "no leader")
                send(pb.WatchResponse(watch_id=number, created=True))
                if key == b"bug":
                    raise ZeroDivisionError("a secret")
                if key == b"end":
                    return
                while key == b"flood":
                    event = pb.Event(kv=pb.KeyValue(key=key, value=b"v" * 100_000))
                    send(pb.WatchResponse(events=[event]))
            gevent.sleep(1000)
        finally:
            logging.getLogger("fake").info("%s: %s", WATCH_ENDED, key.decode())

    def lease_keep_alive(
        self,
        requests: Iterator[pb.LeaseKeepAliveRequest],
        send: Callable[[pb.LeaseKeepAliveResponse], None],
    ) -> None:
        """Respond to each request."""
        for request in requests:
            if not request.ID:
                raise server_error(Code.UNAVAILABLE, "no leader")
            send(pb.LeaseKeepAliveResponse(ID=request.ID, TTL=5))

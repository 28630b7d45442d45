"""The body of a ``/watch`` response, as the real client code reads it."""

from __future__ import annotations

from urllib.parse import parse_qs

from anchor.api.kv.watch_format import ChangeFormat
from anchor.client.errors import Unreachable
from anchor.fsm import KEY_PREFIX
from anchor.node.watch.fan_out import WatchScope
from tests.simulation.workloads.process import Signal
from tests.simulation.workloads.watches import WatchStream


class PrefixStream:
    """Connects a client process to a node's watch stream. A node that fails goes silent."""

    def __init__(self, process, node, path, deliver):
        query = parse_qs(path.partition("?")[2])
        self.endpoint = node.id
        self.revision = int(query["since"][0])
        self._process = process
        self._deliver = deliver
        self._readable = Signal(process)
        scope = WatchScope(KEY_PREFIX + query["prefix"][0].encode(), is_prefix=True)
        self._source = WatchStream(node, self, scope, ChangeFormat(chunked=False))

    def schedule_read(self, _source):
        self._deliver(self._readable.send, True)

    async def read_chunk(self, seconds):
        if not await self._readable.wait(seconds):
            raise Unreachable(f"{self.endpoint} stopped sending data")
        self._readable = Signal(self._process)
        chunk = b"".join(self._source.unread)
        self._source.unread.clear()
        self._source.on_read()
        return chunk

    def abort(self):
        self._source.close()

    close = abort

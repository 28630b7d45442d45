"""Clients that send thousands of concurrent puts from one thread, and never retry one."""

import asyncio
import itertools
from collections import Counter

from hpack import Encoder

from anchor.etcd import etcd_pb2 as pb
from tests.support.etcd.grpc.raw_client import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    PREFACE,
    RESET,
    SETTINGS,
    WINDOW,
    frame,
)

_keys = (b"key%d" % number for number in itertools.count())


class Writer:
    """Counts the ``outcomes`` of its puts: served, failed or timed out."""

    def __init__(self, node, timeout):
        self.outcomes = Counter()
        self._address, self._timeout = (node.host, node.http_port), timeout

    async def put(self):
        try:
            async with asyncio.timeout(self._timeout):
                outcome = "served" if await self._put(next(_keys)) else "failed"
        except TimeoutError:
            outcome = "timed out"
        self.outcomes[outcome] += 1

    async def offer(self, rate, seconds):
        """Send at a fixed rate, whatever the responses."""
        now = asyncio.get_running_loop().time
        began = now()
        async with asyncio.TaskGroup() as puts:
            for number in range(rate * seconds):
                if (delay := began + number / rate - now()) > 0:
                    await asyncio.sleep(delay)
                puts.create_task(self.put())

    async def repeat_until(self, task):
        while not task.done():
            await self.put()


class HttpWriter(Writer):
    """Reuses idle connections, and closes one that times out."""

    async def __aenter__(self):
        self._idle = []
        return self

    async def __aexit__(self, *_):
        for _, output in self._idle:
            output.close()

    async def _put(self, key):
        idle = self._idle
        reader, output = idle.pop() if idle else await asyncio.open_connection(*self._address)
        try:
            output.write(
                b"PUT /kv/%b HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nv" % key
            )
            head = await reader.readuntil(b"\r\n\r\n")
            await reader.readexactly(int(head.lower().partition(b"content-length:")[2].split()[0]))
        except BaseException:
            output.close()
            raise
        idle.append((reader, output))
        return head.startswith(b"HTTP/1.1 200")


class GrpcWriter(Writer):
    """States its timeout, and uses enough connections to stay below their limit of streams."""

    async def __aenter__(self):
        self._calls, self._stream_ids = {}, itertools.count(1, 2)
        self._connections = [await asyncio.open_connection(*self._address) for _ in range(11)]
        self._readers = [asyncio.create_task(self._read(each)) for each, _ in self._connections]
        for _, output in self._connections:
            output.write(PREFACE + frame(SETTINGS, 0, 0, b"") + frame(WINDOW, 0, 0, b"\x40\0\0\0"))
        fields = {
            ":method": "POST",
            ":scheme": "http",
            ":path": "/etcdserverpb.KV/Put",
            "content-type": "application/grpc",
            "grpc-timeout": f"{self._timeout * 1000:.0f}m",
        }
        self._head = Encoder().encode([(*each, True) for each in fields.items()])  # not indexed
        return self

    async def __aexit__(self, *_):
        for task, (_, output) in zip(self._readers, self._connections, strict=True):
            task.cancel()
            output.close()

    async def _read(self, reader):
        while head := await reader.readexactly(9):
            await reader.readexactly(int.from_bytes(head[:3]))
            kind, flags, call = head[3], head[4], self._calls.get(int.from_bytes(head[5:]))
            if call and not call.done() and (kind in {DATA, RESET} or flags & END_STREAM):
                call.set_result(kind == DATA)

    async def _put(self, key):
        stream_id, request = next(self._stream_ids), pb.PutRequest(key=key).SerializeToString()
        _, output = self._connections[stream_id % len(self._connections)]
        body = frame(DATA, END_STREAM, stream_id, len(request).to_bytes(5) + request)
        output.write(frame(HEADERS, END_HEADERS, stream_id, self._head) + body)
        self._calls[stream_id] = call = asyncio.Future()
        try:
            return await call
        finally:
            if self._calls.pop(stream_id).cancelled():
                output.write(frame(RESET, 0, stream_id, bytes(4)))

"""Background clients that each watch one key and discard the events."""

from __future__ import annotations

import select
import socket
import threading
from contextlib import contextmanager
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

_READ_BYTES = 1 << 16


@contextmanager
def watching(urls: Sequence[str], count: int, keys: int) -> Iterator[None]:
    """Keep ``count`` watches open during the block, spread evenly over the keys and nodes.

    Every watch is established before the block starts, and none may end early.
    """
    clients = []
    for number in range(count):
        address = urlsplit(urls[number % len(urls)])
        client = socket.create_connection((address.hostname or "", address.port or 0))
        key = f"key{number * keys // count:06}"
        client.sendall(f"GET /watch?key={key} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n".encode())
        clients.append(client)
    for client in clients:
        response = client.recv(_READ_BYTES)
        assert response.startswith(b"HTTP/1.1 200"), response
    stopped = threading.Event()
    ended: list[int] = []
    reader = threading.Thread(target=_read, args=(clients, stopped, ended))
    reader.start()
    try:
        yield
    finally:
        stopped.set()
        reader.join()
        for client in clients:
            client.close()
    assert not ended, f"{len(ended)} watches ended early"


def _read(clients: Sequence[socket.socket], stopped: threading.Event, ended: list[int]) -> None:
    with select.epoll() as poll:
        by_descriptor = {client.fileno(): client for client in clients}
        for handle in by_descriptor:
            poll.register(handle, select.EPOLLIN)
        while not stopped.is_set():
            for handle, _ in poll.poll(0.2):
                if not by_descriptor[handle].recv(_READ_BYTES):
                    poll.unregister(handle)
                    ended.append(handle)

"""A connection that is reset just before its TLS handshake."""

import asyncio
import gc
import select
import socket
import ssl
import struct
import time
import warnings

import pytest

from anchor.client import sync_io
from anchor.client.aio import connection as aio_sockets


def blocking_handshake(client, context):
    sync_io.TimedSocket(client, time.monotonic() + 60).start_tls(context, "localhost")


def asyncio_handshake(client, context):
    client.setblocking(False)
    timed = aio_sockets.TimedSocket(client, time.monotonic() + 60)
    asyncio.run(timed.start_tls(context, "localhost"))


@pytest.mark.parametrize("handshake", [blocking_handshake, asyncio_handshake])
def test_a_reset_before_the_handshake_leaks_no_socket(handshake):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        client = socket.create_connection(listener.getsockname())
        with listener.accept()[0] as accepted:
            accepted.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    poll = select.poll()
    poll.register(client, select.POLLERR)
    assert poll.poll(60_000)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    gc.collect()
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        with pytest.raises(OSError, match=r"reset|not connected"):
            handshake(client, context)
        gc.collect()
    assert not caught

"""A name with both kinds of address, on a kernel without IPv6."""

from __future__ import annotations

import errno
import socket

import pytest

from anchor.client.http.connections import NotSent
from anchor.client.sync_io import connect
from tests.support.ipv6 import address_infos, without_ipv6


@pytest.mark.parametrize("hosts", [("::1", "127.0.0.1"), ("127.0.0.1", "::1")])
def test_the_ipv4_address_decides(monkeypatch: pytest.MonkeyPatch, hosts: tuple[str, str]) -> None:
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        addresses = address_infos(hosts, server.getsockname()[1])
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: addresses)
        monkeypatch.setattr(socket, "socket", without_ipv6(socket.socket))
        with pytest.raises(NotSent) as caught:
            connect("both.example:1", 60)
        assert caught.value.errno == errno.ECONNREFUSED
        server.listen()
        connect("both.example:1", 60).close()

"""Clients that ask at the same time are judged as those who are alone: the same tests again."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from tests.api.auth.test_connections import *  # noqa: F403 - all its tests, with servers as below
from tests.api.auth.test_connections import status_as
from tests.api.serving import SLEEPS, serving

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="module", autouse=True)
def _many() -> Iterator[None]:
    """Have all servers serve nobody by a greenlet, if they can."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TEST_TOGETHER", "1")
        yield


def test_what_was_taken_back_binds_while_a_request_waits() -> None:
    """Who asked in time, and is answered too late for that, learns nothing.

    The node may know of it by then, as somebody has asked again with the same token: a watch.
    """
    user = "sleep-1"  # may read that key, which takes a second
    with (
        serving({"TEST_USERS": f"{user},bob"}) as server,
        server.client() as watcher,
        server.client() as reader,
        server.client() as writer,
    ):
        fields = f"HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer {user}\r\n\r\n"
        watcher.send(f"GET /watch?prefix={user} {fields}".encode())
        assert watcher.sock.recv(1 << 16).startswith(b"HTTP/1.1 200")
        reader.send(f"GET /kv/{user} {fields}".encode())
        assert server.says(SLEEPS)
        assert status_as(writer, "bob", f"PUT /kv/expel-{user}", "x") == 200
        assert reader.read().status == 401

"""Clients that ask at the same time see what those see who are alone: the same tests again."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from tests.api import test_lifecycle as lifecycle
from tests.api.at_a_time import ASKED, WRITTEN
from tests.api.net.test_sockets import *  # noqa: F403 - all its tests, with the servers below
from tests.api.net.test_sockets import get, put, request
from tests.api.serving import Client, Server, serving

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

MANY = {"TEST_TOGETHER": "1"}


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    """Return a server that serves nobody by a greenlet, if it can."""
    with serving(MANY) as running:
        yield running


@pytest.fixture(scope="module")
def impatient_server() -> Iterator[Server]:
    """Return one whose patience is short."""
    with serving(MANY, head_timeout=0.8, body_timeout=0.8, idle_timeout=1.5) as running:
        yield running


def test_it_is_no_greenlet_that_answers(server: Server, client: Client) -> None:
    """Else all of the above would say nothing."""
    assert client.ask(get("not-there")).status == 404
    assert server.says(ASKED)


def test_writes_on_conditions_are_done_or_refused_among_others(
    server: Server, client: Client
) -> None:
    """In a session, once by a key, or if the key is as expected; each as if it were alone."""
    session = client.ask(request("POST", "/sessions")).problem["session"]

    def in_session(key: str, sequence: int) -> bytes:
        lines = f"X-Session: {session}", f"X-Sequence: {sequence}", f"X-Acked: {sequence - 1}"
        return put(key, b"v", *lines)

    assert client.ask(in_session("first", 1)).status == 200  # now it knows that all members can
    for written in (in_session("second", 2), put("by-key", b"v", "Idempotency-Key: once")):
        done, again = client.ask(written), client.ask(written)
        assert (done.status, done.headers.get("x-replayed")) == (200, None)
        assert (again.headers["etag"], again.headers["x-replayed"]) == (
            done.headers["etag"],
            "true",
        )
    refused = {
        "reused": (in_session("reused", 2), "sequence_reused"),
        "gap": (in_session("gap", 9), "sequence_gap"),
        "absent": (put("absent", b"v", "If-Match: *"), "precondition_failed"),
    }
    for key, (written, code) in refused.items():
        assert client.ask(written).problem["code"] == code
        assert client.ask(get(key)).status == 404
    assert all(server.says(WRITTEN % key) for key in ("second", "by-key", *refused))


@pytest.mark.parametrize(
    "check",
    [
        lifecycle.test_new_requests_on_old_connections_are_answered_while_stopping,
        lifecycle.test_a_paused_server_loses_nobody,
        lifecycle.test_many_clients_see_a_stop_as_answers_or_a_closed_connection,
        lifecycle.test_file_descriptors_do_not_leak,
    ],
)
def test_it_stops_as_for_one(check: Callable[[], None], monkeypatch: pytest.MonkeyPatch) -> None:
    """What is under way is answered, and then its connection ends."""
    monkeypatch.setenv("TEST_TOGETHER", "1")
    check()

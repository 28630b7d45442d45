"""A user's suite with module-level clients. Its shell names a node of ``test_plugin.py``."""

# ruff: noqa: ARG001 - the order of the arguments is the order of the fixtures

import asyncio
import os
from functools import partial

import pytest

from anchor.client import Client, aio

SHELL = os.environ["ANCHOR_ENDPOINTS"]
EARLY, WITHOUT_SESSIONS, FROM_VARIABLE = Client(), Client(sessions=False), Client(SHELL)
FROM_LIST = Client(SHELL.split(","))
EARLY_ASYNC = aio.Client()

rejected = partial(pytest.raises, RuntimeError, match="would write to the shell's cluster")


@pytest.fixture
def cleanup():
    with rejected():
        EARLY.delete_prefix("app/")
    yield
    with rejected():
        EARLY.delete_prefix("app/")


def test_without_a_fixture_it_writes():
    EARLY.put("before", "1")  # From now on it has a session.


def test_each_kind_of_write_is_rejected(anchor_client):
    for client in (EARLY, WITHOUT_SESSIONS, FROM_VARIABLE, FROM_LIST):
        for write in (
            partial(client.put, "app/new", "1"),
            partial(client.delete, "app/kept"),
            partial(client.delete_prefix, "app/"),
            partial(client.txn, then=[{"delete": "app/kept"}]),
            partial(client.load, [b'{"key": "app/new", "value": "1"}\n']),
            client.lock("app/lock").acquire,
        ):
            with rejected():
                write()
        assert client.get("app/kept") == b"1"


def test_an_asyncio_client_is_rejected(anchor_cluster):
    async def delete():
        async with EARLY_ASYNC:
            await EARLY_ASYNC.delete_prefix("app/")

    with rejected():
        asyncio.run(delete())


def test_an_earlier_fixture_is_rejected(cleanup, anchor_client):
    with Client() as client:
        client.put("k", "v")
    assert anchor_client.get("k") == b"v"


def test_a_fixture_is_requested_late(request):
    request.getfixturevalue("anchor_node")
    with rejected():
        EARLY.delete("app/kept")


def test_a_client_of_the_test_itself_is_deliberate(anchor_node):
    with Client([SHELL]) as client:
        client.put("on-purpose", "1")


def test_the_sessions_fixture_is_requested_late(request):
    request.getfixturevalue("anchor_endpoints")
    with rejected():
        EARLY.delete("app/kept")


def test_afterwards_it_writes_again():
    EARLY.put("after", "1")


def test_the_sessions_fixture_protects_later_tests_too(anchor_endpoints):
    with EARLY, WITHOUT_SESSIONS, FROM_VARIABLE, FROM_LIST, rejected():
        EARLY.delete("app/kept")

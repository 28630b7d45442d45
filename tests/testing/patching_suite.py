"""An application's tests, which patch what the fixtures could use. See ``test_patches.py``."""

import os
import socket
import time
from contextlib import ExitStack
from unittest import mock

import freezegun
import pytest
import responses
import time_machine
import vcr

NONSENSE = dict.fromkeys(("HTTP_PROXY", "http_proxy", "ALL_PROXY"), "http://127.0.0.1:9")
NONSENSE |= dict.fromkeys(("HOME", "PATH", "PYTHONHOME", "ANCHOR_TOKEN_FILE"), "/nonexistent")
PATCHES = {
    "freezegun": lambda: freezegun.freeze_time("2001-02-03"),
    "time-machine": lambda: time_machine.travel("2101-02-03", tick=False),
    "vcr": lambda: vcr.use_cassette("absent.yaml", record_mode="none"),
    "responses": responses.RequestsMock,
    "environment": lambda: mock.patch.dict(os.environ, NONSENSE, clear=True),
    "sleep": lambda: mock.patch.multiple(time, sleep=mock.DEFAULT, monotonic=lambda: 1.0),
}


def patched(names):
    stack = ExitStack()
    for name in filter(None, names.split(",")):
        stack.enter_context(PATCHES[name]())
    return stack


DURING_TESTS = os.environ["DURING_TESTS"]
with patched(os.environ["DURING_IMPORT"]):
    import anchor.client.aio
    import anchor.testing.reuse


@pytest.fixture(autouse=True)
def _patches():
    with patched(DURING_TESTS):
        yield


def use(client):
    assert not client.keys().entries
    with client.lock("l"), client.watch("k") as watch:
        client.put("k", "1")
        assert next(watch).value == b"1"


@pytest.mark.parametrize("number", range(2))
def test_leaves_configurations_open(anchor_node, anchor_client, number):
    use(anchor_client)
    own = anchor.client.Client(anchor_node.url)
    assert own.config("")["k"] == anchor_client.config("")["k"] == b"1", number


@pytest.mark.asyncio
async def test_asyncio(anchor_async_client):
    await anchor_async_client.put("k", "2")
    assert [each.key for each in (await anchor_async_client.keys()).entries] == [b"k"]


def test_timeouts_expire(anchor_node):
    anchor_node.pause()
    with pytest.raises(anchor.client.Unreachable):
        anchor_node.client(timeout=0.2).get("k")
    anchor_node.resume()
    anchor_node.stop()
    with pytest.raises(anchor.testing.ServerError):
        anchor_node.wait_ready(0.2)


marker = pytest.mark.time_machine if "time-machine" in DURING_TESTS else pytest.mark.freeze_time


@marker("1999-01-01")
def test_failover_under_the_plugins_own_marker(anchor_cluster):
    client = anchor_cluster.client()
    anchor_cluster.kill_leader()
    use(client)


def test_other_addresses_are_blocked():
    """The guard of pytest-socket is active, and rejects this before anything is sent."""
    with socket.socket() as sock, pytest.raises(RuntimeError, match="allowed"):
        sock.connect(("127.0.0.2", 9))

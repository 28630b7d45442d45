"""Uses the client in children that were forked without its hook. The argument is a node's URL.

Each check has its own child, so that its first use of the client must detect the fork.
"""

import asyncio
import ctypes
import os
import random  # noqa: F401 - its hook must be registered
import sys
import traceback
import warnings
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import patch

with patch("os.register_at_fork"):
    from anchor.client import Client, aio
    from anchor.client.http import fork_safety  # noqa: F401 - it may be imported lazily

from tests.support.waiting import READY_SECONDS, eventually


def in_child(check, fork=os.fork):
    if not (child := fork()):
        try:
            assert check()
            os._exit(0)
        finally:
            traceback.print_exc()
            os._exit(1)
    assert os.waitpid(child, 0)[1] == 0


def check_requests(client):
    """Only these use the C library's fork, which can hang the interpreter if it has threads."""
    fork = ctypes.PyDLL(None).fork
    client.put("key", "first")
    in_child(lambda: client.put("key", "child"), fork)
    revision = client.put("key", "parent")  # A shared session would take this for a retry.
    assert client.get("key") == b"parent"
    with client.watch("key", since=revision) as watch:
        client.put("key", "next")
        in_child(lambda: next(watch).value == b"next", fork)
        assert next(watch).value == b"next"


def check_views(client):
    def is_updated(_):
        return eventually("the configuration is updated", lambda: "a" in config)

    def threads_see_an_update():
        ThreadPoolExecutor().submit(client.put, "app/a", "1")
        return all(ThreadPoolExecutor().map(is_updated, range(4)))

    def reports_a_lack_of_threads():
        with patch("_thread.start_new_thread", side_effect=RuntimeError("no threads")):
            return "after a fork: no threads" in str(config.error)

    with client.config("app/") as config:
        in_child(threads_see_an_update)
        in_child(reports_a_lack_of_threads)
        assert config.wait_for(client.put("app/a", "2")) == {"a": b"2"}


def check_ownership(client):
    def set_healthy_warns():
        with warnings.catch_warnings(record=True, action="always") as caught:
            registration.set_healthy(False)
        return any("belongs to the parent" in str(each.message) for each in caught)

    with client.lock("lock", ttl=3600) as lock:
        in_child(lambda: lock.lost)
        in_child(lambda: lock.release() is None)
        assert client.election("lock").leader()
    with client.register("own", "parent:1", ttl=3600) as registration:
        registration.wait_registered()
        in_child(lambda: not registration.is_registered)
        in_child(set_healthy_warns)
        in_child(lambda: client.register("own", "child:1", ttl=3600).wait_registered())
        in_child(lambda: client.close() is None)
        assert client.get(registration.key)


async def check_asyncio(url):
    def refuses_to_be_read():
        try:
            len(config)
        except RuntimeError as error:
            return "after a fork" in str(error)

    async with aio.Client(url, timeout=READY_SECONDS) as client, client.config("app/") as config:
        in_child(refuses_to_be_read)


if __name__ == "__main__":
    with Client(sys.argv[1], timeout=READY_SECONDS) as shared:
        check_requests(shared)
        check_views(shared)
        check_ownership(shared)
    asyncio.run(check_asyncio(sys.argv[1]))

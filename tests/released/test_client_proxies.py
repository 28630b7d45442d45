"""This client against released nodes. Before 0.4.0 they lack keys in a query, and lock waits."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from anchor.client import Client, Locked, Refused
from tests.cli.processes import run
from tests.cluster.processes import Cluster
from tests.support.programs.proxies import plain_haproxy, plain_nginx
from tests.support.waiting import eventually


def test_keys_and_locks_work_with_every_release(tmp_path, released, sources):
    with Cluster(tmp_path, 1, sources=sources) as cluster:
        (node,) = cluster.nodes
        node.start()
        eventually(
            "the release's protocol is enabled",
            lambda: (node.status() or {}).get("protocol_version") == released.protocol,
        )
        with plain_haproxy(tmp_path, node) as url, Client(url) as client:
            for key in ("a/b", "a//b", "/lead", "..", "a?b%"):
                client.put(key, key, ttl=600 if released.protocol > 3 else None)
                assert client.get(key) == key.encode()
            client.delete("/lead")
            assert run("put", "/new", "1", f"--endpoints={url}").stdout == b"OK\n"
            keys = [each.key for each in client.keys().entries]
            assert keys == [b"..", b"/new", b"a//b", b"a/b", b"a?b%"]
            if released.protocol > 3:
                contend(client)
        with plain_nginx(tmp_path, node) as url, Client(url) as client:
            if released.protocol < 6:
                for call in (client.get, client.delete, lambda key: client.put(key, "")):
                    with pytest.raises(Refused, match="a proxy would change this key"):
                        call("a//b")
            else:
                assert client.get("a//b") == b"a//b"
            assert client.get("a/b") == b"a/b"
            for key in ("dir/", "100%", "a;b", "what?"):  # nginx passes these on unchanged
                client.put(key, key)
                assert client.get(key) == client.keys(key).entries[0].key == key.encode()


def contend(client):
    first, second, third = (client.semaphore("s", 2, value=name, wait=30) for name in "abc")
    with ThreadPoolExecutor(1) as pool, second:
        with first:
            with pytest.raises(Locked, match="held by 'b' and 1 more"):
                client.lock("s", wait=0.1).acquire()
            acquired = pool.submit(third.acquire)
            eventually("it waits", lambda: len(client.keys("s/").entries) == 6)
            assert not third.token
        acquired.result()
        assert client.election("s").leader().value == b"b"
        third.release()

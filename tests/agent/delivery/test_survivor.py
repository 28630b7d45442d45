"""With ``stale``, programs start from the one survivor of three nodes, which lags."""

import asyncio
import math
from contextlib import ExitStack

import pytest

from anchor.client import Client, NoLeader, aio
from anchor.client.config import fallback
from tests.support.agent.syncing import text_of, wait_for_text
from tests.support.cli.processes import COMMAND, environment
from tests.support.cluster import forking
from tests.support.cluster.processes import running_cluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

STALE = "--consistency=stale"


def urls(cluster):
    return [node.url for node in cluster.nodes]


class Host(ExitStack):
    """Runs commands that deliver ``app/v`` to a file, and log to a file beside it."""

    def __init__(self, cluster, directory):
        super().__init__()
        self._endpoints, self._directory = ",".join(urls(cluster)), directory

    def start(self, name, *words):
        env = environment(ANCHOR_ENDPOINTS=self._endpoints)
        with (self._directory / f"{name}.log").open("w") as log:
            process = forking.Popen([*COMMAND, *words], cwd=self._directory, env=env, stderr=log)
        self.callback(self.enter_context(process).terminate)
        return process

    def sync(self, name, *options):
        return self.start(name, "sync", "app/v", "--format=raw", f"--to={name}", *options)

    def exec(self, name, *options):
        script = f"printf $V >> {name}" + "; exec sleep 600" * ("--restart" in options)
        return self.start(name, "exec", "app/", *options, "--", "sh", "-c", script)


def leave_lagging_survivor(cluster, write):
    """Return the nodes that were killed. The third has missed what ``write`` did."""
    cluster.wait_until_caught_up()
    survivor = next(node for node in cluster.nodes if node is not cluster.leader())
    survivor.stop()
    write()
    others = [node for node in cluster.nodes if node is not survivor]
    for node in others:
        node.kill_and_wait()
    survivor.start()
    eventually("the survivor responds", survivor.status)
    return others


def restart(cluster, nodes):
    for node in nodes:
        node.start()
    cluster.wait_until_healthy()


def test_commands_start_from_a_survivor_and_never_go_back(tmp_path):
    with (
        running_cluster(tmp_path, 3) as cluster,
        Client(urls(cluster)) as client,
        Host(cluster, tmp_path) as host,
    ):
        client.put("app/v", "0")
        assert host.sync("older", STALE, "--once").wait() == 0
        assert host.sync("unknown", STALE, "--once").wait() == 0
        first = host.sync("first", "--rollout=r")
        eventually("the version is proven", lambda: client.keys("r/proven"))
        first.terminate()
        first.wait()
        client.put("app/v", "1")

        def write():
            client.put("app/v", "2")
            assert host.sync("newer", STALE, "--once").wait() == 0
            assert host.sync("unknown", "--consistency=lease", "--once").wait() == 0
            assert host.exec("cached", STALE, "--cache=cache").wait() == 0

        others = leave_lagging_survivor(cluster, write)
        once = [host.sync(name, STALE, "--once") for name in ("older", "newer", "unknown")]
        once += [host.exec("cached", STALE, "--cache=cache"), host.exec("job", STALE)]
        host.sync("file", STALE)
        host.sync("rollout", STALE, "--rollout=r")
        host.exec("server", STALE, "--restart")
        host.exec("cached-server", STALE, "--restart", "--cache=cache")
        assert [each.wait(60) for each in once] == [0] * len(once)
        expected = dict.fromkeys(("older", "job", "file", "server"), "1")
        expected |= dict.fromkeys(("newer", "unknown", "cached-server"), "2")
        for name, text in (expected | {"cached": "22", "rollout": "0"}).items():
            wait_for_text(tmp_path / name, text)
            assert "no leader responds" in text_of(tmp_path / f"{name}.log")

        restart(cluster, others)
        for name, text in {"file": "2", "rollout": "2", "server": "12"}.items():
            wait_for_text(tmp_path / name, text)


def test_clients_start_from_a_survivor_and_never_go_back(tmp_path, monkeypatch):
    monkeypatch.setattr(fallback, "RESPONSE_SECONDS", 1.0)
    with running_cluster(tmp_path, 3) as cluster, ExitStack() as stack:
        client, cache = stack.enter_context(Client(urls(cluster))), tmp_path / "cache"
        client.put("app/v", "1")
        client.put("app/v", "bad")
        instance = client.register("web", "127.0.0.1:1", ttl=300)
        instance.wait_registered()
        instance.set_healthy(False)
        eventually("the instance fails", lambda: not client.keys("services/web/"))

        def write():
            client.put("app/v", "2")
            client.config("app/", cache=cache).close()

        async def start_with_asyncio():
            async with (
                aio.Client(urls(cluster)) as other,
                other.config("app/", **options) as config,
            ):
                return config["v"]

        others = leave_lagging_survivor(cluster, write)
        options = {"consistency": "stale", "validate": lambda keys: int(keys["v"])}
        new = stack.enter_context(client.config("app/", **options))
        cached = stack.enter_context(client.config("app/", cache=cache, **options))
        web = stack.enter_context(client.service("web", min_healthy=0.5, consistency="stale"))
        assert (new["v"], cached["v"], asyncio.run(start_with_asyncio())) == (b"1", b"2", b"1")
        assert [each.port for each in web.instances] == [1]
        assert all(each.error and each.staleness == math.inf for each in (new, cached, web))

        restart(cluster, others)
        written = client.put("app/v", "3")
        for each in (new, cached):
            assert each.wait_for(written, timeout=60) == {"v": b"3"}
        instance.close()
        eventually("the view follows", lambda: not (web.instances or web.error))


def test_a_node_without_data_is_no_survivor(tmp_path, monkeypatch):
    monkeypatch.setattr(fallback, "RESPONSE_SECONDS", 1.0)
    with running_cluster(tmp_path, 2) as cluster, Client(urls(cluster)) as client:
        for node in cluster.nodes:  # Without a leader, a node cannot enable revisions.
            eventually("it has a revision", lambda n=node: n.request("GET", "/revision")[0] == 200)
        cluster.leader().kill_and_wait()
        with pytest.raises(NoLeader, match="has no data"):
            client.config("app/", consistency="stale")

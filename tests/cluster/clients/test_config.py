"""``client.config`` of both clients against real nodes."""

import asyncio
import math
import os
import queue
import socket
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Mapping, MutableMapping

import pytest

from anchor.client import Client, ConfigTimeout, Key, Refused, Unreachable, aio
from anchor.client.config import blocking, follower
from anchor.client.core import watch_resume
from tests.support.client.blocking_adapter import client_kind, pytest_generate_tests
from tests.support.cluster.backups import run_cli
from tests.support.cluster.processes import ROOT, Cluster, running_cluster
from tests.support.cluster.relay import Relay
from tests.support.cluster.secure import new_token, running_secure_cluster
from tests.support.security.pki import create_pki
from tests.support.waiting import READY_SECONDS, eventually

pytestmark = pytest.mark.system

# run each test with the blocking and the asyncio client
__all__ = ["client_kind", "pytest_generate_tests"]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("config"), 1) as running:
        yield running.nodes[0]


@pytest.fixture
def address(node):
    return f"127.0.0.1:{node.http_port}"


@pytest.fixture
def writer(address):
    with Client(address) as client:
        yield client


@pytest.fixture
def relay(node):
    with Relay(node.http_port) as running:
        yield running


@pytest.fixture
def prefix():
    return f"{uuid.uuid4().hex}/"


@pytest.fixture(autouse=True)
def short_intervals(monkeypatch):
    monkeypatch.setattr(follower, "INTERVAL_SECONDS", 0.05)
    monkeypatch.setattr(follower, "RETRY_SECONDS", 0.05)
    monkeypatch.setattr(follower, "RELOAD_SECONDS", 0.01)


def write(client, prefix, **values):
    """Put or delete keys in one transaction, and return its revision."""
    keys = {Key(prefix + name): value for name, value in values.items()}
    steps = [key.delete() if value is None else key.put(value) for key, value in keys.items()]
    return client.txn(then=steps).revision


def fill(client, prefix, count):
    client.load("".join(f'{{"key":"{prefix}{n:05}","value":"v"}}\n' for n in range(count)).encode())


def take(calls):
    return calls.get(timeout=READY_SECONDS)


def config_threads():
    return [each for each in threading.enumerate() if each.name.startswith("config-")]


def test_it_is_a_read_only_mapping_with_the_key_type_of_its_prefix(address, writer, prefix):
    write(writer, prefix, b="2", a="", é=b"\xff")
    writer.put(prefix.encode() + b"\xfe", "raw")
    writer.put(prefix[:-1], "outside")
    with Client(address) as client, client.config(prefix) as config:
        assert list(config) == ["a", "b", "é", "\udcfe"]
        assert dict(config) == {"a": b"", "b": b"2", "é": b"\xff", "\udcfe": b"raw"}
        assert (config[b"b"], config["é".encode()], config[b"\xfe"]) == (b"2", b"\xff", b"raw")
        assert [key in config for key in ("a", b"a", "c", 1, "\ud800")] == [1, 1, 0, 0, 0]
        assert isinstance(config, Mapping)
        assert not isinstance(config, MutableMapping)
        assert "raw" not in repr(config) + repr(config.snapshot())
        with pytest.raises(KeyError, match="'c'"):
            config["c"]
        with client.config(prefix.encode()) as raw:
            assert list(raw) == [b"a", b"b", "é".encode(), b"\xfe"]
        with pytest.raises(TypeError, match="prefix must be str"):
            client.config(None)
        with pytest.raises(TypeError, match="on_change must be a function"):
            client.config(prefix, on_change=1)
    assert config["b"] == b"2"


def test_snapshots_iterations_and_copies_keep_their_revision(address, writer, prefix):
    write(writer, prefix, a="1", b="1")
    with Client(address) as client, client.config(prefix) as config:
        snapshot, keys, items = config.snapshot(), iter(config), iter(config.items())
        assert (next(keys), next(items)) == ("a", ("a", b"1"))
        revision = write(writer, prefix, a="2", b=None, c="2")
        assert config.wait_for(revision) == config == {"a": b"2", "c": b"2"}
        assert (list(keys), list(items)) == (["b"], [("b", b"1")])
        assert snapshot == {"a": b"1", "b": b"1"}
        assert snapshot.revision < revision <= config.revision


@pytest.mark.blocking
@pytest.mark.parametrize("copy", [dict, lambda config: {**config}], ids=["dict", "unpacking"])
def test_an_update_in_the_middle_of_a_copy_does_not_tear_it(address, writer, prefix, copy):
    def update_before_each_lookup(frame, event, _):
        if event == "call" and frame.f_code is type(config).__getitem__.__code__:
            config.wait_for(write(writer, prefix, a="2", b=None))

    write(writer, prefix, a="1", b="1")
    with Client(address) as client, client.config(prefix) as config:
        sys.setprofile(update_before_each_lookup)
        try:
            copied = copy(config)
        finally:
            sys.setprofile(None)
        assert copied == {"a": b"1", "b": b"1"}
        assert (config["a"], copy(config)) == (b"2", {"a": b"2"})


def test_a_revision_that_a_reconnect_splits_is_applied_at_once(relay, writer, prefix, monkeypatch):
    monkeypatch.setattr(follower, "STUCK_SECONDS", math.inf)
    fill(writer, prefix, 600)
    updates = queue.Queue()
    with Client(relay.endpoint) as client, client.config(prefix, on_change=updates.put) as config:
        config.wait_for(writer.put(prefix + "last", "v"))
        assert take(updates).changed == {"last": b"v"}
        relay.watch_bytes = 20_000
        assert writer.delete_prefix(prefix) == 601
        eventually("a part of the revision is sent", lambda: relay.watch_bytes == 0)
        with pytest.raises(ConfigTimeout):
            config.wait_for(timeout=0.1)
        assert len(config) == 601
        relay.watch_bytes = math.inf
        relay.switch_to(relay.port)
        update = take(updates)
        assert (len(update.previous), len(update.current), len(config)) == (601, 0, 0)
        assert update.changed == dict.fromkeys(update.previous)


@pytest.mark.parametrize("count", [0, 150])
def test_wait_for_needs_no_progress_notification(relay, writer, prefix, count, monkeypatch):
    monkeypatch.setattr(follower, "INTERVAL_SECONDS", math.inf)
    fill(writer, prefix, count)
    relay.watch_bytes = 0
    with Client(relay.endpoint) as client, client.config(prefix) as config:
        written = writer.put("elsewhere", "v")
        assert config.wait_for(written).revision == written.revision
        writer.delete("elsewhere")
        assert config.wait_for().revision == written.revision + 1
        with pytest.raises(TimeoutError, match=f"not reach revision {written.revision + 9} within"):
            config.wait_for(written.revision + 9, timeout=0.05)
        with pytest.raises(TypeError, match="revision must be an int"):
            config.wait_for(1.5)


def test_staleness_is_small_when_idle_and_honest_when_the_watch_is_silent(
    relay, writer, prefix, monkeypatch
):
    monkeypatch.setattr(follower, "STUCK_SECONDS", math.inf)
    monkeypatch.setattr(watch_resume, "MAX_SILENCE_SECONDS", 1000)
    relay.watch_bytes = 0
    with Client(relay.endpoint) as client, client.config(prefix) as config:
        writer.put("elsewhere", "v")
        since = time.monotonic()
        eventually("it is confirmed", lambda: time.monotonic() - since > config.staleness)
        eventually("the watch is open", lambda: len(relay.clients) >= 2)
        config.wait_for()
        writer.put(prefix + "a", "1")
        since = time.monotonic()
        with pytest.raises(ConfigTimeout):
            config.wait_for(timeout=0.2)
        assert time.monotonic() - since <= config.staleness
        monkeypatch.setattr(follower, "STUCK_SECONDS", 0)
        assert config.wait_for() == {"a": b"1"}


def test_it_serves_during_an_outage_and_reports_what_was_compacted(node, relay, writer, prefix):
    write(writer, prefix, same="1", changed="1", deleted="1")
    updates, errors = queue.Queue(), queue.Queue()
    with (
        Client(relay.endpoint, patience=0.05) as client,
        client.config(prefix, on_change=updates.put, on_error=errors.put) as config,
    ):
        relay.switch_to(None)
        assert isinstance(take(errors), Unreachable)
        write(writer, prefix, same="1", changed="2", deleted=None, added="2")
        revision = [writer.put("elsewhere", "v") for _ in range(2)][-1].revision
        assert node.request("POST", "/compact", b'{"revision": %d}' % revision)[0] == 200
        with pytest.raises(ConfigTimeout, match=r"within 0\.1 s: "):
            config.wait_for(revision, timeout=0.1)
        assert config == {"same": b"1", "changed": b"1", "deleted": b"1"}
        assert config.staleness > 0.1
        relay.switch_to(node.http_port)
        assert take(updates).changed == {"changed": b"2", "deleted": None, "added": b"2"}
        eventually("the error is cleared", lambda: config.error is None)
        write(writer, prefix, added="3")
        assert take(updates).changed == {"added": b"3"}


@pytest.fixture(scope="module")
def restored(node, tmp_path_factory):
    """A node restored from a backup in which ``restored/a`` is "1"."""
    directory = tmp_path_factory.mktemp("restored")
    assert node.request("PUT", "/kv/restored/a", b"1")[0] == 200
    (directory / "backup").write_bytes(node.request("GET", "/snapshot")[2])
    cluster = Cluster(directory, 1)
    new = cluster.nodes[0]
    flags = ["--id", new.node_id, "--port", new.port, "--http-port", new.http_port]
    result = run_cli(
        "snapshot", "restore", directory / "backup", "--dir", new.directory, *map(str, flags)
    )
    assert result.returncode == 0, result.stderr
    try:
        new.start()
        cluster.wait_until_healthy()
        yield new
    finally:
        cluster.kill_all()


def test_wait_for_outlasts_a_cluster_that_is_replaced_during_a_probe(relay, monkeypatch, tmp_path):
    monkeypatch.setattr(follower, "INTERVAL_SECONDS", 1e6)  # Only ``wait_for`` starts a probe.
    check_page = follower.Prober._is_other_history

    def replace_after_the_first_prefix(*arguments):
        monkeypatch.setattr(follower.Prober, "_is_other_history", check_page)
        relay.switch_to(empty.nodes[0].http_port)
        return check_page(*arguments)

    with running_cluster(tmp_path, 1) as empty, Client(relay.endpoint) as client:
        client.put("lower/a", "1")
        with client.config(["lower/", "other/"]) as config:
            monkeypatch.setattr(
                follower.Prober, "_is_other_history", replace_after_the_first_prefix
            )
            assert config.wait_for() == {}


def test_it_follows_a_restore_and_a_cluster_with_lower_revisions(node, restored, relay, writer):
    write(writer, "restored/", a="2")
    updates = queue.Queue()
    with Client(relay.endpoint) as client, client.config("restored/", on_change=updates.put) as c:
        relay.switch_to(restored.http_port)
        assert take(updates).changed == {"a": b"1"}
        jumped_to = c.revision
        relay.switch_to(node.http_port)
        assert take(updates).changed == {"a": b"2"}
        assert c.revision < jumped_to
        write(writer, "restored/", a="3")
        assert take(updates).changed == {"a": b"3"}


@pytest.mark.blocking
def test_callbacks_may_block_raise_wait_and_close(address, writer, prefix, caplog):
    updates, proceed = queue.Queue(), threading.Event()

    def on_change(update):
        updates.put(update.changed)
        proceed.wait()
        config.wait_for()
        if "end" not in update.changed:
            sys.exit("a bug")
        config.close()

    with Client(address) as client, client.config(prefix, on_change=on_change) as config:
        write(writer, prefix, a="1")
        assert take(updates) == {"a": b"1"}
        write(writer, prefix, a="2", b="2")
        assert config.wait_for(write(writer, prefix, a="3")) == {"a": b"3", "b": b"2"}
        proceed.set()
        assert take(updates) == {"a": b"3", "b": b"2"}
        write(writer, prefix, end="")
        eventually("the threads end", lambda: not config_threads())
    assert caplog.text.count("SystemExit: a bug") == 2


@pytest.mark.blocking
def test_coroutine_callbacks_may_block_and_raise(address, writer, prefix, caplog):
    async def main():
        updates, proceed = asyncio.Queue(), asyncio.Semaphore(0)

        async def on_change(update):
            updates.put_nowait(update.changed)
            await proceed.acquire()
            raise asyncio.CancelledError  # as from awaiting a task that was canceled

        async with aio.Client(address) as client:
            config = client.config(prefix, on_change=on_change)
            with pytest.raises(RuntimeError, match="not loaded"):
                len(config)
            async with await config:
                await client.put(prefix + "a", "1")
                assert await updates.get() == {"a": b"1"}
                assert await config.wait_for(await client.put(prefix + "a", "2")) == {"a": b"2"}
                proceed.release()
                assert await updates.get() == {"a": b"2"}
                waiting = asyncio.create_task(config.wait_for(10**18, timeout=math.inf))
            with pytest.raises(RuntimeError, match="is closed"):
                await waiting
        assert asyncio.all_tasks() == {asyncio.current_task()}
        with pytest.raises(TypeError, match=r"anchor\.client\.aio"):
            writer.config(prefix, on_change=on_change)

    asyncio.run(main())
    assert caplog.text.count("a callback of the configuration") == 1


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    certificates = create_pki(tmp_path_factory.mktemp("secure") / "s", "node1")
    with running_secure_cluster(certificates, 1) as running:
        yield running.nodes[0], certificates / "ca.crt"


def test_a_denied_program_does_not_use_its_cache(secure, prefix, tmp_path):
    node, ca = secure
    token = new_token(node, f"u{prefix[:8]}", prefix)
    with Client(f"127.0.0.1:{node.http_port}", ca=ca, token=token["token"]) as client:
        with client.config(prefix, cache=tmp_path / "cache", consistency="stale"):
            assert (tmp_path / "cache").exists()
        assert node.request("DELETE", f"/tokens/{token['id']}")[0] == 200
        with pytest.raises(Refused, match="unauthenticated"):
            client.config(prefix, cache=tmp_path / "cache")


def test_a_revoked_token_is_reported_until_its_file_is_replaced(secure, prefix, tmp_path):
    (node, ca), path, errors = secure, tmp_path / "token", queue.Queue()
    first, second = (new_token(node, f"u{prefix[:8]}", prefix) for _ in range(2))
    path.write_text(first["token"])
    with (
        Client(f"127.0.0.1:{node.http_port}", ca=ca, token_file=path) as client,
        client.config(prefix, on_error=errors.put) as config,
    ):
        with pytest.raises(Refused, match="forbidden"):
            client.config("other/")
        config.wait_for(client.put(prefix + "a", "1"))
        assert node.request("DELETE", f"/tokens/{first['id']}")[0] == 200
        assert take(errors).status == 401
        assert node.request("PUT", f"/kv/{prefix}a", b"2")[0] == 200
        with pytest.raises(Refused):
            config.wait_for()
        assert config == {"a": b"1"}
        (tmp_path / "new").write_text(second["token"])
        (tmp_path / "new").replace(path)
        eventually("it recovers", lambda: config == {"a": b"2"} and config.error is None)


@pytest.mark.parametrize("uses_tls", [False, True], ids=["request", "handshake"])
def test_close_interrupts_a_wait_for_a_silent_node(node, secure, prefix, uses_tls, monkeypatch):
    monkeypatch.setattr(blocking, "STOP_SECONDS", READY_SECONDS)
    options = {"ca": secure[1], "token": secure[0].token} if uses_tls else {}
    with (
        socket.create_server(("127.0.0.1", 0)) as silent,
        Relay((secure[0] if uses_tls else node).http_port) as relay,
        Client(relay.endpoint, timeout=10_000, **options) as client,
    ):
        with client.config(prefix) as config:
            relay.switch_to(silent.getsockname()[1])
            accepted, _ = silent.accept()
        accepted.close()
        assert config_threads() == []  # the fixture checks for tasks
        with pytest.raises(RuntimeError, match="is closed"):
            config.wait_for()
        client.close()
        eventually("all connections are closed", lambda: not relay.clients)


FORKING = """
import os, sys, threading, time
address, prefix, kind = sys.argv[1:]
if kind != "threads":
    from gevent import monkey
if kind == "gevent":
    monkey.patch_all()
from anchor.client import Client
from anchor.client.config import blocking, follower
follower.STUCK_SECONDS = 1e9  # only an intact watch may deliver the changes

client, seen = Client(address), []
config = client.config(prefix, on_change=lambda update: seen.append(update.current["a"]))
config.wait_for(client.put(prefix + "a", "before"))
if kind == "gevent in a busy child":  # Its other threads run after the patches, if those let them.
    def late(function, pause=time.sleep):
        def call(*arguments):
            until = time.monotonic() + 1
            is_other = threading.get_native_id() != os.getpid()
            assert is_other or function.__name__ == "run_sync", "the fork waits for threads"
            while is_other and not is_patched and time.monotonic() < until:
                pause(0.01)
            return function(*arguments)
        return call

    is_patched = False
    blocking.Config._start = late(blocking.Config._start)
    blocking.run_sync = late(blocking.run_sync)
child = os.fork()
if not child:
    if kind.startswith("gevent in"):  # as in Gunicorn's gevent worker with --preload
        monkey.patch_all()
        is_patched = True
    for value in ("1", "2", "child"):
        assert config.wait_for(client.put(prefix + "a", value), timeout=60)["a"] == value.encode()
    while seen[-1:] != [b"child"]:
        time.sleep(0.01)
    sys.exit()  # without closing it
assert os.waitpid(child, 0)[1] == 0
assert config.wait_for(client.put(prefix + "a", "parent"), timeout=60) == {"a": b"parent"}
config.close()
"""


PATCHING_BEFORE_A_HANDSHAKE = """
import sys
from gevent import monkey
from anchor.client import Client
from anchor.client.sync_io import TimedSocket
address, prefix = sys.argv[1:]
start_tls = TimedSocket.start_tls
TimedSocket.start_tls = lambda *arguments: (monkey.patch_all(), start_tls(*arguments))
assert Client(address).get(prefix) is None
"""


def assert_passes_with_tls(secure, program, *arguments):
    node, ca = secure
    command = [sys.executable, "-W", "ignore", "-c", program, node.url, *arguments]
    variables = os.environ | {"ANCHOR_CA": str(ca), "ANCHOR_TOKEN": node.token}
    done = subprocess.run(
        command, cwd=ROOT, env=variables, capture_output=True, text=True, check=False
    )
    assert (done.returncode, done.stderr) == (0, "")


def test_a_connection_is_opened_again_if_gevent_patches_ssl_meanwhile(secure, prefix):
    assert_passes_with_tls(secure, PATCHING_BEFORE_A_HANDSHAKE, prefix)


@pytest.mark.parametrize(
    "kind", ["threads", "gevent", "gevent in the child", "gevent in a busy child"]
)
def test_parent_and_child_both_stay_current_after_a_fork(secure, prefix, kind):
    assert_passes_with_tls(secure, FORKING, prefix, kind)


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_an_asyncio_configuration_refuses_to_be_read_after_a_fork(address, prefix):
    async def main():
        async with aio.Client(address) as client, client.config(prefix) as config:
            if not (child := os.fork()):
                try:
                    len(config)
                except RuntimeError as error:
                    os._exit("after a fork" not in str(error))
                finally:
                    os._exit(1)
            assert (await asyncio.to_thread(os.waitpid, child, 0))[1] == 0
            assert await config.wait_for(await client.put(prefix + "a", "1")) == {"a": b"1"}

    asyncio.run(main())

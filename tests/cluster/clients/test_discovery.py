"""``client.register`` and ``client.service`` of both clients against real nodes."""

import asyncio
import json
import math
import queue
import socket
import subprocess
import sys
import threading
import time
import uuid
from collections import Counter
from contextlib import ExitStack
from datetime import timedelta
from unittest.mock import AsyncMock, Mock

import pytest

from anchor.client import Client, ClientError, ConfigTimeout, Key, Refused, Unreachable, aio
from anchor.client.discovery import aio as aio_discovery
from anchor.client.discovery import blocking, manager
from tests.support.client.blocking_adapter import client_kind, pytest_generate_tests
from tests.support.cluster import relay as relays
from tests.support.cluster.backups import run_cli
from tests.support.cluster.processes import ROOT, Cluster, running_cluster
from tests.support.cluster.programs import paused, restarted
from tests.support.cluster.secure import new_token, running_secure_cluster
from tests.support.ports import free_ports
from tests.support.security.pki import create_pki
from tests.support.waiting import READY_SECONDS, eventually

pytestmark = pytest.mark.system

# run each test with the blocking and the asyncio client
__all__ = ["client_kind", "pytest_generate_tests"]

A, B, C = "10.0.0.7:80", "10.0.0.8:80", "10.0.0.9:80"
LONG = 3600  # a TTL that does not end during a test
CLOSED = "the registration was closed"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("discovery"), 1) as running:
        yield running.nodes[0]


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    certificates = create_pki(tmp_path_factory.mktemp("secure") / "s", "node1")
    with running_secure_cluster(certificates, 1) as running:
        yield running.nodes[0], certificates / "ca.crt"


@pytest.fixture
def admin(node):
    with Client(node.url, timeout=READY_SECONDS) as client:
        yield client


@pytest.fixture
def secure_admin(secure):
    with Client(secure[0].url, ca=secure[1], token=secure[0].token, timeout=READY_SECONDS) as each:
        yield each


@pytest.fixture
def relay(node):
    with relays.Relay(node.http_port) as running:
        yield running


@pytest.fixture
def web():
    return f"web{uuid.uuid4().hex[:8]}"


@pytest.fixture(autouse=True)
def timing(monkeypatch, request):
    """Make rounds frequent, and waits long enough for a busy machine."""
    if "real_timing" not in request.fixturenames:
        monkeypatch.setattr(manager, "MAX_ROUND_SECONDS", 0.03)
        monkeypatch.setattr(manager, "RETRY_SECONDS", 0.03)
        monkeypatch.setattr(manager, "MAX_ATTEMPT_SECONDS", READY_SECONDS)
    monkeypatch.setattr(manager, "WAIT_SECONDS", READY_SECONDS)
    monkeypatch.setattr(aio_discovery, "WAIT_SECONDS", READY_SECONDS)
    monkeypatch.setattr(blocking.close_registrations, "__defaults__", (READY_SECONDS,))
    yield
    eventually(
        "the threads end",
        lambda: not any(each.name.startswith("registration-") for each in threading.enumerate()),
    )


@pytest.fixture
def real_timing():
    """Make the fixture ``timing`` leave the rounds as they are."""


@pytest.fixture
def await_rounds(monkeypatch):
    """Return a function that waits until each of some managers has checked its keys again."""
    counts, original = Counter(), manager.RegistrationManager._round

    async def counted(self):
        try:
            await original(self)
        finally:
            counts[self] += 1

    def wait(*registrations):
        handles = [vars(each).get("_context", each) for each in registrations]
        goals = {each._manager: counts[each._manager] + 3 for each in handles}
        eventually("rounds pass", lambda: all(counts[each] >= n for each, n in goals.items()))

    monkeypatch.setattr(manager.RegistrationManager, "_round", counted)
    return wait


def history(admin, key):
    return [change.message or change.type for change in admin.log(key=key)]


def session_of(admin, key):
    return next((each.session for each in admin.keys(key).entries), None)


def addresses(instances):
    return [each.address for each in instances]


def take(calls):
    return calls.get(timeout=READY_SECONDS)


def change_grant(node, user, action, prefix):
    body = json.dumps({action: {"read": [{"prefix": prefix}], "write": [{"prefix": prefix}]}})
    assert node.request("POST", f"/users/{user}", body.encode())[0] == 200


def test_an_idle_registration_writes_nothing_and_leaves_nothing(node, admin, web, await_rounds):
    with Client(node.url) as client:
        with client.register(web, A, meta={"zone": "a"}, ttl=LONG) as one:
            assert (one.key, one.is_registered) == (f"services/{web}/10-0-0-7-80", True)
            assert json.loads(admin.get(one.key))["meta"] == one.instance.meta == {"zone": "a"}
            session, revision = session_of(admin, one.key), admin.keys().revision
            one.set_healthy(True)
            await_rounds(one)
            assert admin.keys().revision == revision
        assert history(admin, one.key) == ["put", CLOSED]
        assert session.encode() not in node.request("GET", "/sessions")[2]
        one.set_healthy(True)
        one.close()
        assert not one.is_registered
        with pytest.raises(RuntimeError, match="is closed"):
            one.wait_registered()


def test_idle_registrations_only_renew(node, web, await_rounds, monkeypatch):
    with Client(node.url) as client, monkeypatch.context() as patch:
        kept, _, closed = (client.register(web, each, ttl=LONG) for each in (B, A, C))
        closed.close()
        client.register(web, "sick:1", ttl=LONG).set_healthy(False)
        await_rounds(kept)
        patch.setattr(manager, "ReadOnlyRequest", reads := Mock(wraps=manager.ReadOnlyRequest))
        await_rounds(kept)
        assert (reads.call_count, kept.is_registered) == (0, True)


@pytest.mark.parametrize("has_revisions", [True, False])
def test_the_key_returns_after_it_was_deleted_or_overwritten(
    node, admin, web, monkeypatch, has_revisions
):
    if not has_revisions:  # as for a session with too many keys
        monkeypatch.setattr(manager.Session, "renew", AsyncMock(return_value=None))
    with Client(node.url) as client, client.register(web, A, ttl=LONG) as one:
        key, value, session = one.key, admin.get(one.key), session_of(admin, one.key)
        for damage in (
            Key(key).delete(),
            Key(key).put(b"\xff"),
            Key(key).put(value),
            Key(key).put(value, ttl=LONG),
            {**Key(key).put(b"\xff"), "keep_ttl": True},
        ):
            admin.txn(then=[damage])
            eventually(
                "the key is repaired",
                lambda: (admin.get(key), session_of(admin, key)) == (value, session),
            )


def test_it_starts_without_a_cluster_and_returns_after_an_expiry(node, admin, relay, web):
    errors, relay.port = queue.Queue(), None
    with (
        Client(relay.endpoint) as client,
        client.register(web, A, ttl=1, on_error=errors.put) as one,
    ):
        assert isinstance(take(errors), ClientError)
        with pytest.raises(ClientError, match=relay.endpoint):
            one.wait_registered(0.1)
        assert errors.empty()
        relay.switch_to(node.http_port)
        one.wait_registered(READY_SECONDS)
        relay.switch_to(None)
        eventually("it expires", lambda: admin.get(one.key) is None and not one.is_registered)
        relay.switch_to(node.http_port)
        one.wait_registered(READY_SECONDS)
        assert history(admin, one.key)[:3] == ["put", "expire", "put"]


def test_it_outlives_an_unexpected_error(node, web, monkeypatch):
    errors = queue.Queue()
    with Client(node.url) as client, monkeypatch.context() as patch:
        patch.setattr(manager, "open_session", Mock(side_effect=MemoryError))
        with client.register(web, A, on_error=errors.put) as one:
            assert "MemoryError" in str(take(errors))
            patch.undo()
            one.wait_registered(READY_SECONDS)


def test_entering_and_closing_need_no_cluster(web):
    with Client(f"127.0.0.1:{free_ports(1)[0]}") as client, client.register(web, A) as one:
        assert one.error is not None
    assert not one.is_registered


def test_retries_slow_down_to_the_rate_of_normal_rounds(node, web, monkeypatch):
    """Fast retries of thousands of clients would keep an overloaded cluster down."""
    times = []

    async def fail(_self):
        times.append(time.monotonic())
        raise Unreachable("the node does not respond")

    monkeypatch.setattr(manager, "RETRY_SECONDS", 0.001)
    monkeypatch.setattr(manager, "MAX_ROUND_SECONDS", 0.2)
    with Client(node.url) as client, monkeypatch.context() as outage:
        outage.setattr(manager.RegistrationManager, "_round", fail)
        client.register(web, A)
        eventually("it has retried", lambda: len(times) > 10)
    assert times[10] - times[9] >= 0.1


def test_every_removal_has_a_message(node, admin, web):
    reasons = {
        "": "the instance is unhealthy",
        "a\r\nb\0\udcff 5%": "a b?? 5%",
        "é" * 999: "é" * 512,
    }
    with Client(node.url) as client:
        one = client.register(web, A, ttl=LONG)
        for reason, message in reasons.items():
            one.set_healthy(False, reason)
            eventually("it is removed", lambda: not one.is_registered)
            assert history(admin, one.key)[-1] == message
            one.set_healthy(True)
            one.wait_registered(READY_SECONDS)
        with pytest.raises(KeyError), one:
            raise KeyError("a secret")
        assert history(admin, one.key)[-1] == "the program left the registration with KeyError"
        client.register(web, A, ttl=LONG).close("a new release")
        assert history(admin, one.key)[-1] == "a new release"


def test_closing_the_client_closes_its_registrations(node, admin, web):
    with Client(node.url) as other, other.register(web, C, ttl=LONG) as unrelated:
        with Client(node.url) as client:
            both = client.register(web, A, ttl=LONG), client.register(web, B, ttl=LONG + 1)
        for each in both:
            assert history(admin, each.key) == ["put", "the client was closed"]
            each.close()
        assert unrelated.is_registered


@pytest.mark.parametrize("is_shared", [False, True], ids=["two clients", "one client"])
def test_a_successor_takes_over_without_a_fight(node, admin, web, await_rounds, is_shared):
    errors = queue.Queue()
    with Client(node.url) as first, Client(node.url) as second:
        second = first if is_shared else second  # noqa: PLW2901
        old = first.register(web, A, ttl=LONG, on_error=errors.put)
        with second.register(web, A, ttl=LONG) as new:
            assert take(errors).code == "displaced"
            await_rounds(old, new)
            assert (old.is_registered, new.is_registered, errors.empty()) == (False, True, True)
            assert history(admin, old.key) == ["put", "put"]
        old.wait_registered(READY_SECONDS)
        with second.register(web, A, ttl=LONG) as new:
            old.set_healthy(False, "stopping")
            old.close()
            await_rounds(new)
            assert history(admin, old.key) == ["put", "put", CLOSED, "put", "put"]


def test_the_expiry_of_a_predecessor_leaves_the_key(node, admin, relay, web):
    with Client(relay.endpoint) as first, Client(node.url) as second:
        old, witness = first.register(web, A, ttl=1), first.register(web, B, ttl=1)
        for each in (old, witness):  # An attempt has only a second.
            each.wait_registered(READY_SECONDS)
        relay.switch_to(None)
        with second.register(web, A, ttl=LONG) as new:
            revision = admin.entry(new.key).mod_revision
            eventually("the old session expires", lambda: admin.get(witness.key) is None)
            relay.switch_to(node.http_port)
            witness.wait_registered(READY_SECONDS)
            old.close()
            assert admin.entry(new.key).mod_revision == revision


def test_a_first_bad_verdict_removes_a_predecessor_once(node, admin, web, await_rounds):
    with Client(node.url) as first, Client(node.url) as second:
        old = first.register(web, A, ttl=LONG)
        undecided = second.register(web, A, ttl=LONG, healthy=False)
        with undecided, pytest.raises(ConfigTimeout, match="was not registered"):
            undecided.wait_registered(0.01)
        with second.register(web, A, ttl=LONG, healthy=False) as new:
            new.set_healthy(False, "refused")
            eventually("it returns", lambda: history(admin, old.key) == ["put", "refused", "put"])
            new.set_healthy(False, "again")
            await_rounds(new)
        assert history(admin, old.key) == ["put", "refused", "put"]


def test_removals_during_an_outage_happen_afterwards(node, admin, relay, web, monkeypatch):
    with Client(relay.endpoint) as client:
        closed, sick, kept = (client.register(web, each, ttl=LONG) for each in (A, B, C))
        relay.switch_to(None)
        sick.set_healthy(False, "sick")
        with monkeypatch.context() as patch:
            patch.setattr(manager, "WAIT_SECONDS", 0.05)
            closed.close("stopped")
        relay.switch_to(node.http_port)
        eventually("both are removed", lambda: len(admin.keys(f"services/{web}/").entries) == 1)
        assert [history(admin, each.key)[-1] for each in (closed, sick, kept)] == [
            *("stopped", "sick", "put")
        ]


def test_only_one_close_waits_in_an_outage(relay, web, monkeypatch):
    monkeypatch.setattr(manager, "MAX_ATTEMPT_SECONDS", 0.2)
    with Client(relay.endpoint) as client:
        first, second = (client.register(web, each, ttl=LONG) for each in (A, B))
        second.wait_registered(READY_SECONDS)
        port = relay.port
        relay.switch_to(None)
        eventually("the outage is noticed", lambda: second.error)
        monkeypatch.setattr(manager, "WAIT_SECONDS", 0.05)
        first.close()
        monkeypatch.setattr(manager, "WAIT_SECONDS", math.inf)
        second.close()
        assert second.is_registered
        relay.switch_to(port)


class DelayingHandler(relays._Handler):
    """Keeps the requests that put the address A, and responds like a broken proxy."""

    def _send(self, sink, data):
        if b'"put"' in data and A.encode() in data and data.startswith(b"POST"):
            self.server.delayed.append(data)
            sink, data = self.request, b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
        super()._send(sink, data)


@pytest.mark.parametrize("is_alone", [True, False], ids=["alone", "shared session"])
@pytest.mark.parametrize("is_late", [True, False], ids=["after close", "before close"])
def test_a_put_with_an_unknown_outcome_leaves_nothing(node, admin, relay, web, is_alone, is_late):
    def deliver():
        with socket.create_connection(("127.0.0.1", node.http_port)) as connection:
            connection.sendall(relay.delayed[0])
            return int(connection.recv(1 << 16).split()[1])

    relay.RequestHandlerClass, relay.delayed = DelayingHandler, []
    with Client(relay.endpoint) as client:
        if not is_alone:
            client.register(web, B, ttl=LONG)
        one = client.register(web, A, ttl=LONG)
        eventually("a put is sent", lambda: relay.delayed)
        assert is_late or deliver() == 200
        one.close()
        if is_late:
            assert deliver() == (410 if is_alone else 200)
        eventually("no key is left", lambda: admin.get(one.key) is None)


def test_the_keys_are_right_after_a_restore_and_in_a_new_cluster(node, relay, web, tmp_path):
    def keys_in(server):
        with Client(server.url) as reader:
            return [each.key.decode() for each in reader.keys(f"services/{web}/").entries]

    with (
        Client(relay.endpoint) as client,
        Cluster(tmp_path / "restored", 1) as restored,
        running_cluster(tmp_path / "empty", 1) as empty,
    ):
        kept, closed = client.register(web, A, ttl=LONG), client.register(web, B, ttl=LONG)
        (tmp_path / "backup").write_bytes(node.request("GET", "/snapshot")[2])
        closed.close()
        added, (new,) = client.register(web, C, ttl=LONG), restored.nodes
        flags = "--id", new.node_id, "--port", str(new.port), "--http-port", str(new.http_port)
        result = run_cli("snapshot", "restore", tmp_path / "backup", "--dir", new.directory, *flags)
        assert result.returncode == 0, result.stderr
        new.start()
        restored.wait_until_healthy()
        for server in (new, empty.nodes[0], node):
            relay.switch_to(server.http_port)
            eventually("the keys are right", lambda s=server: keys_in(s) == [kept.key, added.key])
        client.close()
        assert keys_in(node) == []


@pytest.mark.blocking
def test_the_key_returns_in_a_cluster_that_lost_its_data(tmp_path, web):
    with running_cluster(tmp_path, 1) as cluster, Client(cluster.nodes[0].url) as client:
        one = client.register(web, A, ttl=LONG)
        cluster.nodes[0].lose_disk()
        cluster.start()
        eventually("the key returns", lambda: client.get(one.key, timeout=READY_SECONDS))


@pytest.mark.usefixtures("real_timing")
@pytest.mark.parametrize("fault", [paused, restarted])
def test_the_loss_of_the_leader_costs_no_registration(cluster, web, fault):
    cluster.wait_until_healthy()
    leader = cluster.leader()
    follower = next(each for each in cluster.nodes if each is not leader)
    with Client(leader.url) as client, Client(follower.url, timeout=READY_SECONDS) as reader:
        one = client.register(web, A)
        one.wait_registered(READY_SECONDS)
        known = client._operations._caller._endpoints
        eventually("it has discovered the other members", lambda: len(known.all()) == 3)
        with fault(leader):
            time.sleep(15)  # more than the TTL and a new leader's grace period
            assert one.is_registered
            assert history(reader, one.key) == ["put"]
            one.close()
            assert history(reader, one.key) == ["put", CLOSED]


@pytest.mark.usefixtures("real_timing")
def test_an_outage_longer_than_the_ttl_costs_no_registration(tmp_path, web):
    with running_cluster(tmp_path, 3) as cluster, Client([n.url for n in cluster.nodes]) as client:
        one = client.register(web, A, ttl=5)
        one.wait_registered(READY_SECONDS)
        cluster.kill_all()
        eventually("the TTL passes", lambda: not one.is_registered)
        cluster.start()
        one.wait_registered(READY_SECONDS)
        assert history(client, one.key) == ["put"]


def test_hundreds_share_a_session_and_a_forbidden_one_harms_none(
    secure, secure_admin, web, await_rounds, caplog, monkeypatch
):
    monkeypatch.setattr(manager, "MAX_ROUND_SECONDS", 1.0)  # or each new key would reread all
    (node, ca), errors, prefix = secure, queue.Queue(), f"services/{web}/"
    token = new_token(node, web, prefix)["token"]
    with Client(node.url, ca=ca, token=token) as client:
        many = [client.register(web, f"h:{n + 1}", ttl=LONG, healthy=False) for n in range(260)]
        other = client.register(f"{web}-admin", A, ttl=LONG, on_error=errors.put)
        for each in many:
            each.set_healthy(True)
        eventually("all are registered", lambda: all(each.is_registered for each in many))
        assert len({each.session for each in secure_admin.keys(prefix).entries}) == 1
        secure_admin.delete_prefix(prefix)
        eventually("all return", lambda: len(secure_admin.keys(prefix).entries) == 260)
        assert (take(errors).code, errors.empty()) == ("forbidden", True)
        with pytest.raises(Refused, match="forbidden"):
            other.wait_registered(0)
        change_grant(node, web, "grant", f"services/{web}-admin/")
        other.wait_registered(READY_SECONDS)

        # The cluster now refuses to renew the session, which has a key that is not permitted.
        change_grant(node, web, "revoke", f"services/{web}-admin/")
        assert take(errors).code == "forbidden"
        await_rounds(other)
        sessions = {each.session for each in secure_admin.keys(prefix).entries}
        assert len(sessions) == 1
        assert session_of(secure_admin, other.key) not in sessions
        assert all(each.is_registered for each in many)
        assert not other.is_registered
        assert caplog.text.count(f"may not read and write instance-states/{prefix}") == 1


def test_a_cluster_with_a_space_alarm_refuses_only_new_keys(tmp_path, web, await_rounds):
    errors = queue.Queue()
    with running_cluster(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        with Client(node.url, timeout=READY_SECONDS) as client:
            kept, closed = client.register(web, A, ttl=LONG), client.register(web, B, ttl=LONG)

            def change_alarm(action):
                body = f'{{"action": "{action}", "alarm": "NOSPACE"}}'
                assert node.request("POST", "/v3/maintenance/alarm", body)[0] == 200

            change_alarm("ACTIVATE")
            new = client.register(web, C, ttl=LONG, on_error=errors.put)
            await_rounds(new)
            assert (take(errors).code, errors.empty()) == ("quota_exceeded", True)
            closed.close()
            assert history(client, closed.key) == ["put", CLOSED]
            assert (kept.is_registered, kept.error) == (True, None)
            kept.set_healthy(False, "sick")
            eventually("it leaves without a record", lambda: not client.get(kept.key))
            change_alarm("DEACTIVATE")
            new.wait_registered(READY_SECONDS)


def test_many_closed_keys_are_forgotten_with_their_session(node, admin, web, monkeypatch):
    monkeypatch.setattr(manager, "MAX_CLOSED_KEYS", 2)
    with Client(node.url) as client, client.register(web, A, ttl=LONG) as kept:
        session = session_of(admin, kept.key)
        for port in (1, 2, 3):
            client.register(web, f"h:{port}", ttl=LONG).close()
        eventually("the key moves", lambda: session_of(admin, kept.key) != session)
        assert history(admin, kept.key) == ["put", "put"]


@pytest.mark.parametrize("suffix", ["", "x"], ids=["same user", "another user"])
def test_a_replaced_token_keeps_the_key(secure, secure_admin, web, tmp_path, await_rounds, suffix):
    (node, ca), path, errors = secure, tmp_path / "token", queue.Queue()
    first, second = (new_token(node, user, "services/") for user in (web, web + suffix))
    path.write_text(first["token"])
    with (
        Client(node.url, ca=ca, token_file=path) as client,
        client.register(web, A, ttl=LONG, on_error=errors.put) as one,
    ):
        assert node.request("DELETE", f"/tokens/{first['id']}")[0] == 200
        assert take(errors).status == 401
        (tmp_path / "new").write_text(second["token"])
        (tmp_path / "new").replace(path)
        eventually("it recovers", lambda: one.error is None)
        await_rounds(one)
    assert history(secure_admin, one.key) == ["put"] * (1 + len(suffix)) + [CLOSED]


@pytest.mark.blocking
def test_a_callback_may_block_close_and_raise(node, admin, web, caplog):
    entered, proceed = threading.Event(), threading.Event()

    def on_error(_):
        entered.set()
        proceed.wait()
        old.close()
        raise KeyError("a bug")

    with Client(node.url) as client:
        old = client.register(web, A, ttl=LONG, on_error=on_error)
        with client.register(web, A, ttl=LONG) as new:
            assert entered.wait(READY_SECONDS)
            admin.delete(new.key)
            eventually("the key returns", lambda: admin.get(new.key))
            proceed.set()
            eventually("the failure is logged", lambda: "a bug" in caplog.text)


def test_cancellation_removes_the_key(node, admin, web):
    async def serve(client, address, entered):
        async with client.register(web, address, ttl=LONG):
            entered.set()
            await asyncio.Event().wait()

    async def main():
        client, tasks = aio.Client(node.url), []
        for address in (A, B):
            tasks.append(asyncio.create_task(serve(client, address, entered := asyncio.Event())))
            await entered.wait()
        tasks.append(asyncio.create_task(serve(client, C, asyncio.Event())))
        await asyncio.sleep(0)  # It is now entering.
        for task in tasks[1:]:
            task.cancel()
        await asyncio.wait(tasks[1:])
        assert (await client.get(f"services/{web}/10-0-0-8-80")) is None
        return client  # ``asyncio.run`` cancels the first task together with the manager.

    asyncio.run(asyncio.run(main()).close())
    assert admin.keys(f"services/{web}/").entries == ()
    assert history(admin, f"services/{web}/10-0-0-8-80")[-1].endswith("with CancelledError")


FORKING = """
import asyncio, os, sys
url, web, kind = sys.argv[1:]
if kind == "gevent":
    from gevent import monkey
    monkey.patch_all()
from anchor.client import Client, aio
from anchor.client.discovery import aio as aio_discovery, blocking
aio_discovery.WAIT_SECONDS, blocking.close_registrations.__defaults__ = 240, (240,)

async def main():
    client = aio.Client(url)
    one = await client.register(web, "parent:1", ttl=3600)
    await one.wait_registered(240)
    if not (child := os.fork()):
        one.set_healthy(False)
        for step in (one.close(), one.__aexit__(None, None, None)):
            assert list(step.__await__()) == []
        os._exit(one.is_registered)
    assert os.waitpid(child, 0)[1] == 0

if kind == "asyncio":
    sys.exit(asyncio.run(main()))
client = Client(url)
one = client.register(web, "parent:1", ttl=3600)
one.wait_registered(240)
if not (child := os.fork()):
    assert not one.is_registered
    one.set_healthy(False)
    one.close()
    client.register(web, "child:1", ttl=3600).wait_registered(240)
    sys.exit()
assert os.waitpid(child, 0)[1] == 0
assert client.get(one.key) and one.is_registered
"""


@pytest.mark.parametrize(
    "kind", ["threads", pytest.param("gevent", marks=pytest.mark.extended), "asyncio"]
)
def test_a_process_removes_its_own_keys_at_exit_and_not_its_parents(node, admin, web, kind):
    arguments = [sys.executable, "-W", "ignore", "-c", FORKING, node.url, web, kind]
    done = subprocess.run(arguments, cwd=ROOT, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    message = "the event loop ended" if kind == "asyncio" else "the process exited"
    assert history(admin, f"services/{web}/parent-1") == ["put", message]
    assert kind == "asyncio" or history(admin, f"services/{web}/child-1") == ["put", message]


FORKING_DURING_A_LOAD = """
import os, sys, time
from gevent import monkey
from anchor.client import Client
url, web = sys.argv[1:]
client, steps, pause = Client(url), [], time.sleep
service, other = client.service(web, min_healthy=0.5), f"other-{web}/".encode()

async def load_another_service():
    while "patched" not in steps:
        pause(0.01)
    await service._watch(other, lambda update: None)
    steps.append("loaded")

service._load = load_another_service
service._loading.acquire()
if not (child := os.fork()):
    monkey.patch_all()
    steps.append("patched")
    while "loaded" not in steps:
        time.sleep(0.01)
    assert service._mirrors[other].wait_for(client.put(other + b"a", "1"), timeout=60)
    sys.exit()
assert os.waitpid(child, 0)[1] == 0
"""


def test_a_load_that_a_fork_interrupts_leaves_working_mirrors_under_gevent(node, web):
    arguments = [sys.executable, "-W", "ignore", "-c", FORKING_DURING_A_LOAD, node.url, web]
    done = subprocess.run(arguments, cwd=ROOT, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")


def test_bad_arguments_are_rejected(node):
    with Client(node.url) as client:
        for arguments, kind, text in [
            ({"service": ""}, ValueError, "cannot be empty"),
            ({"service": "a/b"}, ValueError, "'a/b' cannot be the name"),
            ({"service": b"a"}, TypeError, "service must be a str"),
            ({"address": "host"}, ValueError, "HOST:PORT"),
            ({"address": ("host", 80)}, ValueError, "HOST:PORT"),
            ({"meta": {"a": 1}}, ValueError, "metadata a"),
            ({"prefix": None}, TypeError, "prefix must be a str"),
            ({"ttl": 0.5}, ValueError, "ttl must be from 1 to 86400 seconds, not 0.5"),
            ({"ttl": math.nan}, ValueError, "ttl must be"),
            ({"ttl": timedelta(1)}, TypeError, "total_seconds"),
            ({"on_error": 1}, TypeError, "on_error must be a function"),
        ]:
            with pytest.raises(kind, match=text):
                client.register(**{"service": "web", "address": A, **arguments})
        with pytest.raises(ValueError, match="cannot be empty"):
            client.service("")
        with pytest.raises(TypeError, match="on_change must be a function"):
            client.service("web", on_change=1)


@pytest.mark.blocking
def test_the_blocking_client_rejects_coroutine_callbacks(node):
    with Client(node.url) as client:
        with pytest.raises(TypeError, match="async def needs"):
            client.register("web", A, on_error=asyncio.sleep)
        with pytest.raises(TypeError, match="async def needs"):
            client.service("web", on_change=asyncio.sleep)


def test_the_view_has_only_the_valid_instances_of_its_service(node, admin, web, caplog):
    changes, value = queue.Queue(), '{"host": "h", "port": 1}'
    admin.put(f"root/{web}/broken", b"\xff")
    with Client(node.url) as client, ExitStack() as stack:
        view = stack.enter_context(client.service(web, prefix="root", on_change=changes.put))
        assert view.instances == ()
        admin.put(f"root/{web}/{web}/nested", value)
        admin.put(f"root/{web}/injected", '{"host": "h;\\nx", "port": 1}')
        client.register(f"{web}-admin", C, prefix="root/", ttl=LONG)
        second = client.register(web, B, prefix="root/", ttl=LONG)
        assert take(changes) == (second.instance,)
        admin.put(f"root/{web}/injected", "{}")
        client.register(web, A, prefix="root/", ttl=LONG, meta={"zone": "a"})
        assert addresses(take(changes)) == addresses(view.instances) == [A, B]
        second.close()
        assert [each.meta for each in take(changes)] == [{"zone": "a"}]
        assert (view.error, view.staleness < math.inf) == (None, True)
    assert addresses(view.instances) == [A]
    assert (caplog.text.count("/broken'"), caplog.text.count("/nested'")) == (1, 1)


@pytest.mark.blocking
def test_the_view_loses_a_killed_process_after_its_ttl(node, web):
    program = (
        "import sys; from anchor.client import Client; "
        f"Client('{node.url}').register('{web}', '{A}', ttl=1); sys.stdin.read()"
    )
    with (
        Client(node.url) as client,
        client.service(web) as view,
        subprocess.Popen([sys.executable, "-c", program], cwd=ROOT, stdin=subprocess.PIPE) as child,
    ):
        eventually("it appears", lambda: addresses(view.instances) == [A])
        child.kill()
        eventually("it expires", lambda: view.instances == ())

"""Both clients and the command line behind one load balancer that drops connections silently."""

import socket
import subprocess
import sys
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from anchor.client import Client
from anchor.client.core import watch_resume
from tests.support.client.blocking_adapter import client_kind, pytest_generate_tests
from tests.support.cluster.processes import ROOT, running_cluster
from tests.support.cluster.relay import Relay
from tests.support.cluster.secure import running_secure_cluster
from tests.support.security.pki import create_pki
from tests.support.waiting import READY_SECONDS, eventually

pytestmark = pytest.mark.system

# run each test with the blocking and the asyncio client
__all__ = ["client_kind", "pytest_generate_tests"]

TTL = 3


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("dropped"), 1) as running:
        yield running.nodes[0]


@pytest.fixture
def relay(node):
    with Relay(node.http_port) as running:
        yield running


@pytest.fixture
def key():
    return uuid.uuid4().hex


def await_renewals(lock):
    """Wait until the lock has been renewed twice, or is lost."""
    for _ in range(2):
        until = lock._protocol._session.used_at
        eventually("a renewal", lambda: lock.lost or lock._protocol._session.used_at > until)  # noqa: B023


@pytest.mark.parametrize("sessions", [True, False])
@pytest.mark.parametrize("is_delivered", [True, False])
def test_write_is_applied_once(relay, key, sessions, is_delivered):
    with Client(relay.endpoint, sessions=sessions) as client:
        client.put(key, "1")
        relay.drop_silently(delivers_requests=is_delivered)
        client.put(key, "2")
        entry = client.entry(key)
        assert (entry.value, entry.version) == (b"2", 2)


def test_read_replaces_all_idle_connections(relay, key):
    with Client(relay.endpoint) as client, ThreadPoolExecutor(8) as pool:
        client.put(key, "v")
        eventually(
            "several connections are idle",
            lambda: list(pool.map(client.get, [key] * 32)) and len(relay.clients) >= 4,
        )
        relay.drop_silently()
        assert client.get(key) == b"v"
        eventually("they are closed", lambda: not relay.clients & relay.dropped.keys())


def test_read_survives_a_drop_within_the_response(relay, key):
    with Client(relay.endpoint, timeout=4) as client:
        client.put(key, b"v" * 10_000)
        relay.drop_silently(delivers_requests=True, response_bytes=5000)
        assert client.get(key) == b"v" * 10_000


def test_holder_keeps_its_lock_even_if_dns_has_stopped(relay, key, monkeypatch):
    is_down, ended, getaddrinfo = threading.Event(), threading.Event(), socket.getaddrinfo

    def resolve(host, *rest, **named):
        if host == "balancer" and is_down.is_set():
            ended.wait()
        return getaddrinfo("127.0.0.1", *rest, **named)

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    endpoint = relay.endpoint.replace("127.0.0.1", "balancer")
    try:
        with Client(endpoint) as client, client.lock(key, ttl=TTL) as lock:
            is_down.set()
            relay.drop_silently()
            await_renewals(lock)
            assert not lock.lost
    finally:
        ended.set()


def test_candidate_keeps_its_position(relay, key):
    with Client(relay.endpoint) as client, ThreadPoolExecutor(1) as pool:
        first, second = (client.election(key, ttl=TTL) for _ in range(2))
        first.campaign("first")
        waiting = pool.submit(second.campaign, "second")
        eventually("it is queued", lambda: len(client.keys(key).entries) == 2)
        assert relay.has_waiter.wait(READY_SECONDS)
        position = max(each.create_revision for each in client.keys(key).entries)
        relay.drop_silently()
        first.resign()
        assert waiting.result(READY_SECONDS).token == position
        second.resign()


def test_semaphore_waiter_takes_a_free_place_at_its_deadline(node, relay, key):
    def acquire():
        with client.semaphore(key, 2, ttl=60, wait=3) as share:
            return share.token

    with (
        Client(f"127.0.0.1:{node.http_port}") as direct,
        Client(relay.endpoint) as client,
        ThreadPoolExecutor(1) as pool,
        direct.semaphore(key, 2),
    ):
        with direct.semaphore(key, 2):
            waiting = pool.submit(acquire)
            assert relay.has_waiter.wait(READY_SECONDS)
            relay.drop_silently()
        assert waiting.result(READY_SECONDS)


def test_watch_and_config_resume(node, relay, key, monkeypatch):
    monkeypatch.setattr(watch_resume, "MAX_SILENCE_SECONDS", 1.0)
    errors = []
    with (
        Client(relay.endpoint) as client,
        client.watch(prefix=key, on_lost=errors.append) as watch,
        client.config(key, on_error=errors.append) as config,
    ):
        config.wait_for()
        relay.drop_silently()
        for value in (b"1", b"2"):
            assert node.request("PUT", f"/kv/{key}a", value)[0] == 200
        assert [next(watch).value, next(watch).value] == [b"1", b"2"]
        assert config.wait_for() == {"a": b"2"}
        assert errors == []


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    certificates = create_pki(tmp_path_factory.mktemp("secure") / "s", "node1")
    with running_secure_cluster(certificates, 1) as running:
        yield running.nodes[0], certificates / "ca.crt"


def test_write_over_tls_is_applied_once(secure, key):
    node, ca = secure
    with Relay(node.http_port) as relay, Client(relay.endpoint, ca=ca, token=node.token) as client:
        client.put(key, "1")
        relay.drop_silently(delivers_requests=True)
        client.put(key, "2")
        assert client.entry(key).version == 2


def test_lock_subcommand_keeps_its_command_running(relay, key):
    options = ["--endpoints", relay.endpoint, "--ttl", str(TTL)]
    script = f"echo started; sleep {TTL}"
    command = [sys.executable, "-m", "anchor", "lock", key, *options, "--", "sh", "-c", script]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline() == b"started\n"
        relay.drop_silently()
        assert process.wait(READY_SECONDS) == 0

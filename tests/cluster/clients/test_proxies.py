"""The clients and the streams behind real proxies, and behind one that fails on demand."""

import json
import re
import ssl
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from email.utils import formatdate
from http.client import HTTPConnection

import pytest

from anchor.cli.planned_writes.coordination import ImportGuard
from anchor.client import Client, ClientError, CommitUnknown, Key, Refused
from anchor.client.http.responses import is_transient
from tests.support.cli.processes import COMMAND, environment, run
from tests.support.client.blocking_adapter import client_kind, pytest_generate_tests
from tests.support.cluster.processes import RESPONSE_SECONDS, HttpsConnection
from tests.support.docs.recipes import running_three_hosts
from tests.support.ports import free_ports
from tests.support.programs.proxies import (
    FailingProxy,
    plain_haproxy,
    plain_nginx,
    running_haproxy,
    running_nginx,
)
from tests.support.security.pki import create_pki, files_in
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

# run each test with the blocking and the asyncio client
__all__ = ["client_kind", "pytest_generate_tests"]

ODD_KEYS = (
    *(b"a//b", b"/lead", b"trail/", b"a/./b", b"a/../b", b".", b"..", b"/", b"../../status"),
    *(b"a%2Fb", b"a\\b", b"a;b", b"a?b=c&d#e", b"a+b c", b"\0\n\xff", b"\xff", "é/ü".encode()),
)
HTML = {"Content-Type": "text/html"}, b"<html><h1>Try again later</h1></html>"


@pytest.fixture
def node(cluster):
    return cluster.leader()


@pytest.fixture
def direct(node):
    with Client(node.url) as client:
        yield client
        for key in [each.key for each in client.keys().entries]:
            client.delete(key)


@pytest.fixture
def proxy(node):
    with FailingProxy(node) as running:
        yield running


@pytest.fixture(scope="module")
def recipes(tmp_path_factory):
    with running_three_hosts(tmp_path_factory.mktemp("tls")) as (_, found):
        yield found


class ManualProxy:
    """nginx or HAProxy with the manual's configuration, and a certificate from another CA."""

    def __init__(self, kind, directory, recipes):
        (self._port,) = free_ports(1)
        self._kind, self._directory = kind, directory / f"{kind}-{self._port}"
        files = files_in(create_pki(self._directory, "proxy") / "proxy")
        self.ca = self._directory / "ca.crt"
        self.url = f"https://127.0.0.1:{self._port}{'/anchor' if kind == 'nginx' else ''}"
        certificate, key = files.certificate.read_text(), files.key.read_text()
        for suffix, content in {"crt": certificate, "key": key, "pem": certificate + key}.items():
            (self._directory / f"proxy.{suffix}").write_text(content)
        text = recipes.configuration("http", kind).replace("/etc/proxy", str(self._directory))
        self.configuration = re.sub(r"(listen|bind) :?443\b", rf"\1 127.0.0.1:{self._port}", text)

    def running(self):
        start = running_nginx if self._kind == "nginx" else running_haproxy
        return start(self._directory, self._port, self.configuration)

    def statuses(self, token=""):
        """List the keys twice for each node, and return the statuses of the responses."""
        context, found = ssl.create_default_context(cafile=self.ca), set()
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        path = f"{self.url.partition(str(self._port))[2]}/kv"
        for _ in range(6):
            options = {"timeout": RESPONSE_SECONDS, "context": context}
            with closing(HttpsConnection("127.0.0.1", self._port, **options)) as connection:
                connection.request("GET", path, headers=headers)
                found.add(connection.getresponse().status)
        return found


@pytest.fixture(params=["plain nginx", "plain haproxy", "nginx", "haproxy"])
def clients(request, tmp_path):
    """A client behind a proxy and a direct one. The manual's proxies use TLS and a token."""
    with ExitStack() as stack:
        if start := {"plain nginx": plain_nginx, "plain haproxy": plain_haproxy}.get(request.param):
            node = request.getfixturevalue("node")
            proxied = Client(stack.enter_context(start(tmp_path, node)))
            direct = Client(node.url)
        else:
            recipes = request.getfixturevalue("recipes")
            node, proxy = recipes.nodes[0], ManualProxy(request.param, tmp_path, recipes)
            stack.enter_context(proxy.running())
            proxied = Client(proxy.url, ca=proxy.ca, token=node.token)
            direct = Client(node.url, ca=recipes.ca, token=node.token)
        yield stack.enter_context(proxied), stack.enter_context(direct)
        for key in [each.key for each in direct.keys().entries]:
            direct.delete(key)


@pytest.mark.blocking
@pytest.mark.parametrize(("kind", "failure"), [("nginx", 502), ("haproxy", 503)])
def test_the_manuals_proxy_needs_a_token_and_verifies_the_nodes(tmp_path, recipes, kind, failure):
    token, proxy = recipes.nodes[0].token, ManualProxy(kind, tmp_path, recipes)
    with proxy.running():
        assert (proxy.statuses(token), proxy.statuses()) == ({200}, {401})
    misled = ManualProxy(kind, tmp_path, recipes)
    misled.configuration = misled.configuration.replace(str(recipes.ca), str(misled.ca))
    with misled.running():
        assert misled.statuses(token) == {failure}


@pytest.mark.blocking
def test_the_manuals_proxies_avoid_a_node_that_cannot_serve(tmp_path):
    with running_three_hosts(tmp_path) as (cluster, recipes), ExitStack() as stack:
        kinds = "nginx", "haproxy", "haproxy"
        proxies = nginx, haproxy, unchecked = [ManualProxy(k, tmp_path, recipes) for k in kinds]
        unchecked.configuration = unchecked.configuration.replace("option httpchk GET /readyz", "")
        leader = cluster.leader()
        token, other = leader.token, next(each for each in cluster.nodes if each is not leader)
        for proxy in proxies:
            stack.enter_context(proxy.running())
            assert proxy.statuses(token) == {200}

        assert leader.request("POST", "/remove", json.dumps({"id": other.node_id}))[0] == 200
        eventually("the removed node fails requests", lambda: 410 in unchecked.statuses(token))
        eventually("the health check excludes it", lambda: haproxy.statuses(token) == {200})
        assert unchecked.statuses(token) == nginx.statuses(token) == {200, 410}

        other.kill_and_wait()
        assert nginx.statuses(token) == haproxy.statuses(token) == {200}


def test_every_call_reaches_its_own_key(clients):
    client, direct = clients
    first = {key: client.put(key, b"old " + key, ttl=600) for key in ODD_KEYS}
    for key in ODD_KEYS:
        client.put_if(key, key, first[key])
    assert {each.key: each.value for each in direct.items()} == {key: key for key in ODD_KEYS}
    for key in ODD_KEYS:
        assert client.get(key, revision=first[key].revision) == b"old " + key
        assert client.entry(key).key == client.get(key) == key
        client.delete(key)
        assert (client.get(key), direct.get(key)) == (None, None)


def test_watches_and_lock_queues_are_not_buffered(clients):
    client, direct = clients
    with client.watch("k") as watch, ThreadPoolExecutor(1) as pool:
        direct.put("k", "1")
        assert next(watch).value == b"1"
        waiter = client.lock("l", wait=30)
        with direct.lock("l"):
            acquired = pool.submit(waiter.acquire)
            eventually("it waits", lambda: len(direct.keys("l/").entries) == 2)
        acquired.result()
        waiter.release()


@pytest.mark.blocking
@pytest.mark.parametrize(("location", "flags"), [("/", ()), ("/x/anchor/", ("--timeout=30s",))])
def test_the_command_line_reaches_its_own_key(tmp_path, node, direct, location, flags):
    direct.txn(then=[Key("a/b").put("kept"), Key("lead").put("kept"), Key("/lead").put("")])
    with plain_nginx(tmp_path, node, location) as url:
        target = f"--endpoints={url}{location.removesuffix('/')}", *flags
        assert run("put", "a//b", "new", *target).stdout == b"OK\n"
        assert run("del", "/lead", *target).stdout == b"OK\n"
        assert run("get", "a//b", *target).stdout == b"new"
        assert run("export", *target).stdout.count(b"\n") == 3
    assert [(each.key, each.value) for each in direct.items()] == [
        (b"a//b", b"new"),
        (b"a/b", b"kept"),
        (b"lead", b"kept"),
    ]


def test_a_wrong_path_is_not_a_missing_key(node):
    with Client(f"{node.url}/wrong") as client, pytest.raises(Refused, match="check the path"):
        client.get("k")


@pytest.mark.blocking
def test_a_proxys_404_is_not_a_missing_key(proxy):
    proxy.failure = 404, *HTML
    assert run("get", "k", f"--endpoints={proxy.url}").returncode == 1


def test_errors_of_a_proxy_name_the_proxy(tmp_path, node):
    with plain_nginx(tmp_path, node, settings="client_max_body_size 1k;") as url:
        pattern = r"a proxy \(nginx.*\) responded with status 413"
        with Client(url) as client, pytest.raises(Refused, match=pattern):
            client.put("k", bytes(2000))


STREAMS = {
    "/watch?key=idle": None,
    "/v3/watch": {"create_request": {"key": "aWRsZQ=="}},
    "/v3/election/observe": {"name": "aWRsZQ=="},
}


def read_until(stream, text):
    received = b""
    while text not in received:
        chunk = stream.read1()
        assert chunk, received
        received += chunk
    return received


def open_stream(stack, url, path, body, **headers):
    connection = stack.enter_context(
        closing(HTTPConnection(url.removeprefix("http://"), timeout=90))
    )
    connection.request("POST" if body else "GET", path, body and json.dumps(body), headers)
    return stack.enter_context(connection.getresponse())


@pytest.mark.blocking
@pytest.mark.parametrize(
    "idle_seconds", [0, pytest.param(65, marks=[pytest.mark.extended, pytest.mark.long])]
)
def test_every_stream_works_with_default_settings(tmp_path, node, direct, idle_seconds):
    with ExitStack() as stack:
        urls = [
            stack.enter_context(start(tmp_path, node)) for start in (plain_nginx, plain_haproxy)
        ]
        streams = [open_stream(stack, url, *each) for url in urls for each in STREAMS.items()]
        accept = {"Accept": "text/event-stream"}
        events = [open_stream(stack, url, "/events", None, **accept) for url in urls]
        time.sleep(idle_seconds)  # the condition under test
        direct.put("idle", "seen")
        with direct.lock("idle", value="seen"):
            for stream, text in zip(streams, 2 * (b"seen", b"c2Vlbg==", b"c2Vlbg=="), strict=True):
                assert all(map(json.loads, read_until(stream, text).splitlines()[:-1]))
        node.request("GET", "/status", headers={"Origin": "http://evil.example"})
        for stream in events:
            read_until(stream, b"evil.example" if idle_seconds else b"retry:")


@pytest.mark.parametrize("status", [408, 429, 502, 503, 504])
@pytest.mark.parametrize(
    "content", [HTML, ({}, b""), ({"Content-Type": "application/json"}, b'{"code": "limit"}')]
)
def test_a_write_that_a_proxy_fails_is_applied_once(proxy, direct, status, content):
    for sessions in (True, False):
        with Client(proxy.url, sessions=sessions) as client, ThreadPoolExecutor(1) as pool:
            client.delete("k")
            proxy.failure, proxy.forwards_anyway, proxy.rejected = (status, *content), True, []
            written = pool.submit(client.put, "k", "1")
            eventually("it is retried", lambda: len(proxy.rejected) >= 3)
            proxy.failure = None
            assert written.result() == direct.entry("k").mod_index
            assert direct.entry("k").version == 1


def test_an_outage_of_a_proxy_is_transient_and_other_endpoints_are_tried(proxy, node):
    with Client(proxy.url) as client:
        client.put("k", "1")
        proxy.failure = 429, *HTML
        with pytest.raises(Refused, match="a proxy responded with status 429") as error:
            client.get("k", timeout=1)
        assert is_transient(error.value)
        with pytest.raises(CommitUnknown, match="a proxy responded"):
            client.put("k", "2", timeout=1)
    proxy.failure, proxy.rejected = (503, {"Retry-After": "50"}, b""), []
    with Client([proxy.url, node.url]) as client:
        assert client.get("k") == b"1"
    assert len(proxy.rejected) == 1


@pytest.mark.parametrize("as_date", [False, True])
def test_retry_after_applies_to_later_calls_too(proxy, as_date):
    dates = {"Date": formatdate(0, usegmt=True), "Retry-After": formatdate(50, usegmt=True)}
    proxy.failure = 429, dates if as_date else {"Retry-After": "50"}, b""
    with Client(proxy.url) as client:
        for timeout in (2, 0.1):
            with pytest.raises(Refused, match="proxy"):
                client.get("k", timeout=timeout)
    assert len(proxy.rejected) == 1


def test_a_call_continues_after_retry_after(proxy):
    proxy.failure = 429, {"Retry-After": "1"}, b""
    with Client(proxy.url) as client, ThreadPoolExecutor(1) as pool:
        value = pool.submit(client.get, "missing")
        eventually("it is rejected", lambda: proxy.rejected)
        proxy.failure = None
        assert value.result() is None
        assert time.monotonic() >= proxy.rejected[0] + 1


@pytest.mark.blocking
def test_a_long_retry_after_does_not_cost_a_waiter_its_position(proxy, direct):
    with Client(proxy.url) as client, ThreadPoolExecutor(1) as pool:
        waiter = client.lock("l", ttl=6, wait=30)
        with direct.lock("l"):
            acquired = pool.submit(waiter.acquire)
            eventually("it waits", lambda: len(direct.keys("l/").entries) == 2)
            last_token = direct.revision_at("0s")
            proxy.failure = 429, {"Retry-After": "20"}, b""
            eventually("a request fails", lambda: proxy.rejected)
            proxy.failure = None
        acquired.result()
        assert waiter.token <= last_token
        waiter.release()


@pytest.mark.blocking
def test_an_outage_does_not_expose_a_schedule_to_an_import(proxy):
    proxy.failure = 503, *HTML
    with Client(proxy.url, timeout=0.5) as client:
        for key in (b"job.ticks", b"lock/1f"):
            with pytest.raises(ClientError):
                ImportGuard(client, ()).protects(key, None)


@pytest.mark.blocking
@pytest.mark.parametrize("headers", [{}, {"Retry-After": "30"}])
def test_a_holder_outlasts_six_seconds_of_429_that_begin_with_its_renewal(proxy, headers):
    lost = threading.Event()
    with Client(proxy.url) as client, client.lock("held", on_lost=lost.set) as lock:
        proxy.failure = 429, headers, b""
        eventually("a renewal fails", lambda: proxy.rejected)
        assert not lost.wait(proxy.rejected[0] + 6 - time.monotonic())
        proxy.failure = None
        eventually("it is renewed or lost", lambda: lock.seconds_left > 2 or lock.lost)
        assert not lock.lost


@pytest.mark.blocking
def test_cron_and_watch_continue_after_an_outage_beyond_their_timeout(proxy, direct):
    target = f"--endpoints={proxy.url}", "--timeout=1s"
    since = direct.put("w", "first").revision - 1
    lines = (
        ("watch", "w", f"--since={since}", *target),
        ("cron", "c", "@every 100ms", *target, "--", "echo", "ran"),
    )
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "env": environment()}
    with ExitStack() as stack:
        watch, cron = (
            stack.enter_context(subprocess.Popen([*COMMAND, *each], **pipes)) for each in lines
        )
        stack.callback(watch.kill), stack.callback(cron.kill)
        read_until(cron.stdout, b"ran")
        read_until(watch.stdout, b"first")
        proxy.failure = 429, *HTML
        proxy.cut_streams()
        direct.put("w", "missed")
        for process in (watch, cron):
            read_until(process.stdout, b"429")
        proxy.failure = None
        read_until(watch.stdout, b"missed")
        read_until(cron.stdout, b"available again")

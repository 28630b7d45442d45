"""nginx and HAProxy under constant load, while instances and the cluster stop and start."""

import os
import signal
import time
from contextlib import ExitStack, contextmanager

import pytest

from anchor.client import Client
from tests.support.agent.discovery_programs import (
    PAUSE_SECONDS,
    Load,
    Proxy,
    new_address,
    register_command,
    running,
    server_pid,
)
from tests.support.cluster.processes import (
    RESPONSE_SECONDS,
    NodeProcess,
    running_cluster,
    wait_until_gone,
)
from tests.support.waiting import eventually

pytestmark = [pytest.mark.system, pytest.mark.long]

KINDS = "nginx", "haproxy"
TTL_SECONDS = 8
GRACE_SECONDS = 3  # nothing expires for this long after an election
LIGHT_PAUSE_SECONDS = 0.4
FLAGS = f"--ttl={TTL_SECONDS}s", "--drain=1h", "--check-interval=500ms", "--check-timeout=30s"


class Site:
    """Three instances behind both proxies."""

    def __init__(self, stack, directory, flags):
        self.directory, self._stack, self._flags = directory, stack, flags
        self.cluster = stack.enter_context(running_cluster(directory, 3))
        self._endpoints = ",".join(node.url for node in self.cluster.nodes)
        self.client = stack.enter_context(Client(self._endpoints, timeout=RESPONSE_SECONDS))
        self.addresses = [new_address() for _ in range(3)]
        self.registers, self.pids = {}, {}
        self.start(*self.addresses)
        eventually("all are registered", lambda: len(self.client.keys("services/").entries) == 3)
        self.proxies = [
            stack.enter_context(Proxy(kind, directory, self._endpoints).running()) for kind in KINDS
        ]
        self.loads = []

    def start(self, *addresses):
        for address in addresses:
            command = register_command("/health", address, *self._flags)
            process = running(command, self.directory, ANCHOR_ENDPOINTS=self._endpoints)
            self.registers[address] = self._stack.enter_context(process)
        self.pids |= {address: server_pid(address) for address in addresses}

    @contextmanager
    def under_load(self):
        with ExitStack() as stack:
            self.loads = [stack.enter_context(Load(proxy)) for proxy in self.proxies]
            self.wait_until_served()
            yield

    @contextmanager
    def light_load(self):
        """Send fewer requests while no server stops and no proxy reloads."""
        for load in self.loads:
            load.pause_seconds = LIGHT_PAUSE_SECONDS
        yield
        for load in self.loads:
            load.pause_seconds = PAUSE_SECONDS

    def wait_until_served(self, without=None):
        """Wait until the files and the latest responses have exactly the expected instances."""
        pids = {pid for address, pid in self.pids.items() if address != without}

        def is_served():
            is_listed = any(proxy.lists(without) for proxy in self.proxies)
            is_current = not is_listed and all(load.servers == pids for load in self.loads)
            return is_current and not any(proxy.has_old_workers for proxy in self.proxies)

        eventually(f"the proxies use all instances except {without}", is_served)

    @property
    def failures(self):
        assert all(load.successes.keys() == {"GET", "POST"} for load in self.loads)
        return [failure for load in self.loads for failure in load.failures]

    @property
    def changes(self):
        """The store's revision, and each proxy's number of reloads."""
        return self.client.keys("services/").revision, [proxy.reloads for proxy in self.proxies]


@contextmanager
def running_site(directory, flags):
    with ExitStack() as stack:
        yield Site(stack, directory, flags)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """Each test leaves all three instances in service."""
    with running_site(tmp_path_factory.mktemp("site"), FLAGS) as started:
        yield started


def restart_each_instance(site, ends_drain):
    """With ``ends_drain``, a second signal follows the reloads, however slow the machine is."""
    with site.under_load():
        for address in site.addresses:
            site.registers[address].terminate()
            if ends_drain:
                site.wait_until_served(without=address)
                site.registers[address].terminate()
            site.registers[address].wait(RESPONSE_SECONDS)
            wait_until_gone([site.pids[address]])
            site.start(address)
            site.wait_until_served()
    assert site.failures == []


def stop_the_cluster(site, stop, seconds, ttl_seconds):
    with site.under_load():
        before = site.changes
        for node in site.cluster.nodes:
            stop(node)
        with site.light_load():
            time.sleep(seconds)
            site.cluster.start()
            time.sleep(GRACE_SECONDS + ttl_seconds + 1)  # An unrenewed session is gone now.
        assert site.changes == before
        site.wait_until_served()
    assert site.failures == []


def test_a_rolling_restart_fails_no_request(site):
    restart_each_instance(site, ends_drain=True)


def test_an_outage_and_the_idle_time_after_it_cause_no_failure_write_or_reload(site):
    stop_the_cluster(site, NodeProcess.stop, TTL_SECONDS + 1, TTL_SECONDS)


def test_an_unhealthy_server_gets_no_requests_until_it_recovers(site):
    address = site.addresses[0]
    marker = site.directory / f"{site.pids[address]}.sick"
    with site.under_load():
        marker.touch()
        site.wait_until_served(without=address)
        marker.unlink()
        site.wait_until_served()
    assert site.failures == []


def test_a_check_that_fails_everywhere_leaves_half_of_the_servers_in_use(site):
    markers = [site.directory / f"{site.pids[address]}.sick" for address in site.addresses]
    with site.under_load():
        for left, marker in zip((2, 1, 0), markers, strict=True):
            marker.touch()
            eventually(
                "it has left", lambda n=left: len(site.client.keys("services/").entries) == n
            )
        site.wait_until_served(without=site.addresses[0])
        for marker in markers:
            marker.unlink()
        site.wait_until_served()
    assert site.failures == []


def test_a_dead_server_fails_requests_only_until_it_is_deregistered(site):
    """This also shows that the other tests would notice a server that stops too early."""
    address = site.addresses[1]
    register = site.registers[address]
    with site.under_load():
        register.send_signal(signal.SIGSTOP)
        os.kill(site.pids[address], signal.SIGKILL)
        eventually("both proxies fail", lambda: all(load.failures for load in site.loads))
        register.send_signal(signal.SIGCONT)
        site.wait_until_served(without=address)
        assert register.wait(RESPONSE_SECONDS) != 0
        site.start(address)
        site.wait_until_served()


@pytest.mark.extended
def test_the_default_settings_outlast_a_restart_and_a_minute_without_the_cluster(tmp_path):
    with running_site(tmp_path, ()) as site:
        stop_the_cluster(site, NodeProcess.kill, 60, 10)
        restart_each_instance(site, ends_drain=False)


@pytest.mark.extended
@pytest.mark.parametrize("kind", KINDS)
def test_a_template_is_valid_without_instances_and_with_those_of_other_tools(kind, tmp_path):
    with running_cluster(tmp_path, 1) as cluster, Client(cluster.nodes[0].url) as client:
        url, address = cluster.nodes[0].url, new_address()
        with Proxy(kind, tmp_path, url).running("--allow-empty") as proxy:

            def has_no_server():
                return not proxy.lists(address) and proxy.status() in {502, 503}

            assert has_no_server()
            with running(register_command("/health", address), tmp_path, ANCHOR_ENDPOINTS=url) as p:
                eventually("the instance serves", lambda: proxy.status() == 200)
                p.terminate()
                eventually("the instance has left", has_no_server)
                p.wait(RESPONSE_SECONDS)
            other = new_address("[::1]")
            client.put("services/web/bad", '{"Addr": "127.0.0.1:1;\\nbroken"}')
            client.put(f"services/web/{other}", f'{{"Addr": "{other}"}}')
            eventually("the check has passed", lambda: proxy.reloads == 3)
            assert proxy.lists(other)
            assert "broken" not in proxy.file.read_text()

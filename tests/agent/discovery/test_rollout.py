"""The manual's recipe for ``exec --rollout`` with ``register``, behind nginx and under load."""

import os
import shlex
import signal
import sys
from contextlib import ExitStack

import pytest

from anchor.client import Client
from tests.support.agent import discovery_page as page
from tests.support.agent.discovery_programs import (
    SERVER,
    Load,
    Proxy,
    new_address,
    running,
    server_pid,
)
from tests.support.cli.processes import COMMAND, run
from tests.support.cluster.processes import RESPONSE_SECONDS, running_cluster
from tests.support.waiting import eventually

pytestmark = [pytest.mark.system, pytest.mark.long]


def host_command(address):
    """The test ends each drain with a second signal, however slow the machine is."""
    register = ["sh", "-c", f'echo $$ > {address}.pid; exec "$@"', "sh", *COMMAND, "register"]
    changes = {
        "10.0.0.7:8080": address,
        "/ready": "/health",
        "--grace 10s": "--grace 10m --min-uptime 1s",
        "./anchor.pyz register": shlex.join([*map(str, register), "--drain=10m"]),
        "./server": shlex.join([sys.executable, "-I", "-S", str(SERVER), address]),
    }
    return [*COMMAND, *page.command_with("--rollout", changes)]


def test_no_request_fails_and_an_unhealthy_change_stops_at_the_first_host(tmp_path):
    def outcome():
        words = "rollout", "rollouts/shop", "--wait=2m", "--min-hosts=2"
        return run(*words, ANCHOR_ENDPOINTS=node.url).returncode

    def serving():
        pids = {address: server_pid(address) for address in addresses}
        eventually("nginx uses both servers", lambda: load.servers == {*pids.values()})
        return pids

    def end_next_drain(pids):
        """Remove the drained server from ``pids``."""
        (address,) = eventually(
            "a server is drained", lambda: [a for a in pids if not proxy.lists(a)]
        )
        eventually("nginx has reloaded", lambda: pids[address] not in load.servers)
        eventually("its requests have ended", lambda: not proxy.has_old_workers)
        os.kill(int((tmp_path / f"{address}.pid").read_text()), signal.SIGTERM)
        del pids[address]

    def is_alerting():
        return 'anchor_rollout_failed{rollout="rollouts/shop"} 1' in str(
            node.request("GET", "/metrics")
        )

    with running_cluster(tmp_path, 1) as cluster, ExitStack() as stack:
        [node], addresses = cluster.nodes, [new_address(), new_address()]
        client = stack.enter_context(Client(node.url, timeout=RESPONSE_SECONDS))
        client.put("shop/health", "good")
        for address in addresses:
            stack.enter_context(running(host_command(address), tmp_path, ANCHOR_ENDPOINTS=node.url))
        assert outcome() == 0
        eventually("both are registered", lambda: len(client.keys("services/").entries) == 2)
        proxy = stack.enter_context(Proxy("nginx", tmp_path, node.url).running())
        load = stack.enter_context(Load(proxy))

        untouched = serving()
        client.put("shop/health", "sick")
        end_next_drain(untouched)
        assert outcome() == 1
        eventually("the metric shows the failure", is_alerting)
        eventually("the first host is back", lambda: all(map(proxy.lists, addresses)))
        outdated = serving()
        assert untouched.items() < outdated.items()

        client.put("shop/health", "better")
        while outdated:
            end_next_drain(outdated)
        assert outcome() == 0
        serving()
        assert not is_alerting()
    assert load.failures == []

"""Counts needless elections on real nodes, for this checkout and for 0.7.0 at the same time.

    python -m tests.benchmarks.elections [SCENARIO...] [--seconds 180]

The leader stays alive in every scenario. Each cluster has three nodes with default timeouts, in its
own network. A client writes during every other round of a fault. Needs root.
"""

from __future__ import annotations

import argparse
import http.client
import os
import random
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path

from tests.benchmarks.comparison.delay import Delay
from tests.benchmarks.harness.wrk import run_wrk, wrk_command
from tests.support.cluster.processes import Cluster
from tests.support.kubernetes.dns import DnsServer
from tests.support.kubernetes.network import NODE_ADDRESS, Network
from tests.support.programs.nftables import find_nft, nft
from tests.support.released.versions import ROOT, VERSION_0_7, sources_of

PARALLEL_SCENARIOS = 2
OVERLOAD_SECONDS = 15


class Site:
    """A cluster whose members know each other by name, and the faults that it can have."""

    def __init__(self, directory: Path, sources: Path) -> None:
        self._network = Network()
        hosts = [self._network.attach(f"node{number}") for number in (1, 2, 3)]
        self.cluster = Cluster(directory, 3, sources=sources, hosts=hosts)
        self._records = {f"{node.node_id}.test": [node.host] for node in self.cluster.nodes}
        DnsServer(self._records.get)
        (directory / "resolv.conf").write_text(f"nameserver {NODE_ADDRESS}\n")
        subprocess.run(["mount", "-B", directory / "resolv.conf", "/etc/resolv.conf"], check=True)
        for node in self.cluster.nodes:
            node.command_prefix = "nsenter", f"--net=/run/netns/{node.node_id}"
            node.receives_ctrl_c = False  # Linux then schedules it apart from the delay threads
            node._flags += (f"--advertise={node.node_id}.test:{node.port}",)

    def term(self) -> int:
        """Return the highest term."""
        return max(int(status["term"]) for n in self.cluster.nodes if (status := n.status()))

    def write(self, is_enabled: threading.Event) -> None:
        """Put a key 20 times a second while the event is set."""
        while is_enabled.wait():
            with suppress(OSError, http.client.HTTPException):
                self.cluster.nodes[0].request("PUT", "/kv/key", b"value")
            time.sleep(0.05)

    def overload(self) -> None:
        """Send puts of 16 KiB to the leader on 900 connections."""
        script = 'wrk.method = "PUT"\nwrk.body = string.rep("x", 16384)'
        run_wrk(f"{self.cluster.leader().url}/kv/key", script, 1, 900, OVERLOAD_SECONDS)

    def pause_leader(self) -> None:
        """Stop the leader's process for less than an election timeout."""
        leader = self.cluster.leader()
        leader.pause()
        time.sleep(0.6)
        leader.resume()

    def lose_packets(self) -> None:
        """Drop 5% of the packets between the members, from now on."""
        self._network.set_routes([], "meta l4proto tcp numgen random mod 100 < 5 drop")

    def fail_dns(self) -> None:
        """Delete the members' names, and pause the leader so that its followers look for it."""
        self._records.clear()
        self.pause_leader()

    def cut_off(self, seconds: float, *, is_leader: bool) -> None:
        """Drop all packets between one member and the others."""
        leader = self.cluster.leader()
        host = next(node.host for node in self.cluster.nodes if (node is leader) == is_leader)
        # The kernel ends the outage, because starting nft takes long on a busy machine.
        element = f"{host} timeout {round(seconds * 1000)}ms"
        nft(f"""
            table bridge outage
            delete table bridge outage
            table bridge outage {{
                set cut {{ type ipv4_addr; flags timeout; elements = {{ {element} }}; }}
                chain between_members {{
                    type filter hook forward priority 0;
                    ip saddr @cut drop
                    ip daddr @cut drop
                }}
            }}
            """)
        time.sleep(seconds)


SCENARIOS: dict[str, Callable[[Site], None]] = {
    "paused-leader": Site.pause_leader,
    "packet-loss": Site.lose_packets,
    "distance": Site.pause_leader,  # with a round trip of 200 ms
    "dns-outage": Site.fail_dns,
    "follower-cut-off": partial(Site.cut_off, seconds=3, is_leader=False),
    "outage-200ms": partial(Site.cut_off, seconds=0.2, is_leader=True),
    "outage-500ms": partial(Site.cut_off, seconds=0.5, is_leader=True),
    "overload": Site.overload,
}


def count_elections(scenario: str, sources: Path, seconds: float) -> str:
    """Repeat a fault, and describe the result. This must run in new namespaces."""
    with tempfile.TemporaryDirectory() as directory:
        site = Site(Path(directory), sources)
        if scenario == "distance":
            Delay(200).add({node.node_id: node.host for node in site.cluster.nodes})
        with site.cluster as cluster:
            cluster.start(300)
            is_writing = threading.Event()
            threading.Thread(target=site.write, args=(is_writing,), daemon=True).start()
            time.sleep(10)  # the other clusters are still starting
            term, rounds, deadline = site.term(), 0, time.monotonic() + seconds
            while time.monotonic() < deadline:
                SCENARIOS[scenario](site)
                rounds += 1
                (is_writing.set if rounds % 2 else is_writing.clear)()
                time.sleep(random.uniform(2, 3))
            return f"{site.term() - term} in {rounds} rounds"


def compare(scenarios: list[str], seconds: float) -> None:
    """Run the scenarios with both versions, and print a row for each."""
    versions = ROOT, sources_of(VERSION_0_7.commit)

    def run(scenario: str, sources: Path) -> str:
        unshare = "unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"
        command = [*unshare, sys.executable, "-m", __spec__.name, scenario]
        options = f"--seconds={seconds}", f"--sources={sources}"
        return subprocess.check_output([*command, *options], text=True).strip()

    with ThreadPoolExecutor(len(versions) * PARALLEL_SCENARIOS) as pool:
        rows = {name: [pool.submit(run, name, each) for each in versions] for name in scenarios}
        for name, (ours, released) in rows.items():
            print(f"| {name} | {ours.result()} | {released.result()} |", flush=True)


def main() -> None:
    """Print the number of elections in each scenario."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("scenarios", nargs="*", default=[*SCENARIOS], help=", ".join(SCENARIOS))
    parser.add_argument("--seconds", type=float, default=180)
    parser.add_argument("--sources", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if unknown := set(arguments.scenarios) - SCENARIOS.keys():
        parser.error(f"unknown scenarios: {', '.join(sorted(unknown))}")
    if arguments.sources:
        if os.getpid() != 1:
            parser.error("--sources changes the network, so it needs new namespaces")
        print(count_elections(arguments.scenarios[0], arguments.sources, arguments.seconds))
        return
    find_nft()  # downloads are not possible in the namespaces
    print("| Elections | This checkout | 0.7.0 |\n|---|--:|--:|")
    compare([name for name in arguments.scenarios if name != "overload"], arguments.seconds)
    if "overload" in arguments.scenarios:
        wrk_command()
        compare(["overload"], OVERLOAD_SECONDS)


if __name__ == "__main__":
    main()

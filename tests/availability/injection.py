"""Injects a fault, with the router's packet filter or with signals."""

from __future__ import annotations

import os
import signal
import subprocess
import threading
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import chain

from tests.availability.cases import Fault
from tests.availability.deployment import CLIENT_PORT, PEER_PORT, Deployment
from tests.support.cluster.processes import ServerProcess, children_of
from tests.support.programs.nftables import nft

OUTAGE_MS, OUTAGE_PERIOD_SECONDS, OUTAGES = 450, 1.5, 3
PAUSE_SECONDS = 0.55
PROXY_RESTART_SECONDS = 0.3
RULES = {
    "drop": "drop",
    "reject": "tcp flags & rst == 0 reject with tcp reset",
    "new": "tcp flags & (syn | ack) == syn drop",
    "freeze": "tcp flags & psh != 0 drop",  # handshakes and keepalives pass, but no data
    # The kernel ends each outage, because starting nft takes long on a busy machine.
    "flap": "meta l4proto @briefly drop",
}


class Injection:
    """A fault whose victim and counterpart have been chosen."""

    def __init__(self, deployment: Deployment, fault: Fault) -> None:
        self._deployment, self._fault = deployment, fault
        leader = deployment.cluster.leader()
        follower = next(node for node in deployment.nodes if node is not leader)
        pair = (leader, follower) if fault.role == "leader" else (follower, leader)
        self.victim, self.counterpart = pair
        others = [node for node in deployment.nodes if node is not self.victim]
        self._far_ends = [self.counterpart] if fault.reach == "one" else others
        self._has_ended = threading.Event()

    def broken_paths(self) -> list[list[str]]:
        """Return the members at the ends of each path that stays broken."""
        fault = self._fault
        if fault.effect not in {"drop", "reject", "freeze", "pause"}:
            return []
        if fault.port in {"client", "host"} or (fault.direction, fault.reach) == ("both", "all"):
            return [[self.victim.node_id]]
        return [[self.victim.node_id, node.node_id] for node in self._far_ends]

    @contextmanager
    def active(self) -> Iterator[None]:
        """Keep the fault up within the block. It has taken effect when the block starts."""
        steps = self._steps()

        def proceed(seconds: float | None) -> None:
            for each in chain([seconds], steps):
                self._has_ended.wait(each)

        with ThreadPoolExecutor(1) as pool:
            injecting = pool.submit(proceed, next(steps))
            try:
                yield
            finally:
                self._has_ended.set()
                injecting.result()
                _filter([], "drop")

    def _steps(self) -> Iterator[float | None]:
        """Take each step, and yield the seconds until the next. None waits for the end."""
        deployment, victim = self._deployment, self.victim
        match self._fault.effect:
            case "pause":
                is_proxy = self._fault.port == "proxy"
                with _paused((deployment.proxies[victim] if is_proxy else victim.process).pid):
                    yield None
            case "restart":
                deployment.proxies[victim].kill()
                deployment.proxies[victim].wait()
                yield PROXY_RESTART_SECONDS
                deployment.proxies[victim] = subprocess.Popen(deployment.proxies[victim].args)
            case "conntrack":
                _filter([f"tcp dport {PEER_PORT}"], "new")
                with _paused(victim.process.pid):
                    yield PAUSE_SECONDS
            case "outages":
                for _ in range(OUTAGES):
                    _filter(_all_packets(deployment.cluster.leader()), "flap")
                    yield OUTAGE_PERIOD_SECONDS
            case "flap":
                while not self._has_ended.is_set():
                    _filter(self._packets(), "flap")
                    yield OUTAGE_PERIOD_SECONDS
            case effect:
                _filter(self._packets(), effect)
                yield None

    def _packets(self) -> list[str]:
        """Return the expressions that match the affected packets."""
        host = self.victim.host
        if self._fault.port == "host":
            return _all_packets(self.victim)
        if self._fault.port == "client":
            inbound = f"ip daddr {host} tcp dport {CLIENT_PORT}"
            outbound = f"ip saddr {host} tcp sport {CLIENT_PORT}"
        else:
            others = f"{{ {', '.join(node.host for node in self._far_ends)} }}"
            inbound = f"ip saddr {others} ip daddr {host} tcp dport {PEER_PORT}"
            outbound = f"ip saddr {host} ip daddr {others} tcp dport {PEER_PORT}"
        directions = {"in": [inbound], "out": [outbound], "both": [inbound, outbound]}
        return directions[self._fault.direction]


@contextmanager
def _paused(parent: int) -> Iterator[None]:
    pids = [parent, *children_of(parent)]
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    yield
    for pid in pids:
        os.kill(pid, signal.SIGCONT)


def _all_packets(node: ServerProcess) -> list[str]:
    return [f"ip saddr {node.host}", f"ip daddr {node.host}"]


def _filter(packets: Iterable[str], effect: str) -> None:
    """Replace the router's rules."""
    rules = "\n".join(f"{each} {RULES[effect]}" for each in packets)
    nft(f"""
        table ip fault
        delete table ip fault
        table ip fault {{
            set briefly {{
                type inet_proto; flags timeout; elements = {{ tcp timeout {OUTAGE_MS}ms }};
            }}
            chain routed {{
                type filter hook forward priority 0;
                {rules}
            }}
        }}
        """)

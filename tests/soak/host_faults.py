"""Faults of hosts: processes that end or stand still, disks, clocks, and who is a member."""

from __future__ import annotations

import http.client
import json
import os
import signal
import time
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import TYPE_CHECKING

from tests.cluster.clocks import MAX_SKEW_SECONDS
from tests.cluster.power import fill
from tests.cluster.processes import eventually
from tests.soak.hosts import PATIENCE_SECONDS

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.soak.hosts import Host, Hosts
    from tests.soak.victims import Target

SLOW_MS = (20, 1500)  # from a busy disk to one that outlasts two election timeouts
ASKING_SECONDS = 0.1


@contextmanager
def killed(target: Target) -> Iterator[None]:
    """Kill -9, all at once, and start them again."""
    for host in target.victims:
        host.kill()
    yield
    for host in target.victims:
        host.start()


@contextmanager
def own_process_killed(target: Target) -> Iterator[None]:
    """Kill -9 the node itself: its front processes end with it, and the parent of all."""
    for host in target.victims:
        os.kill(host.own_process(), signal.SIGKILL)
        host.await_end()
    yield
    for host in target.victims:
        host.start()


@contextmanager
def front_killed(target: Target) -> Iterator[None]:
    """Kill -9 a front process: another takes its place."""
    for host in target.victims:
        os.kill(target.chance.choice(host.front_processes()), signal.SIGKILL)
    yield
    for host in target.victims:
        host.front_processes()


@contextmanager
def fronts_killed(target: Target) -> Iterator[None]:
    """The same, with all that a node has."""
    for host in target.victims:
        for front in host.front_processes():
            os.kill(front, signal.SIGKILL)
    yield
    for host in target.victims:
        host.front_processes()


@contextmanager
def front_paused(target: Target) -> Iterator[None]:
    """SIGSTOP, and SIGCONT: what it knows of its node is old then."""
    fronts = [target.chance.choice(host.front_processes()) for host in target.victims]
    for front in fronts:
        os.kill(front, signal.SIGSTOP)
    yield
    for front in fronts:
        os.kill(front, signal.SIGCONT)


@contextmanager
def paused(target: Target) -> Iterator[None]:
    """SIGSTOP, and SIGCONT: who led may think that it still does."""
    with ExitStack() as stack:
        for host in target.victims:
            eventually("it has come up", host.has_come_up, PATIENCE_SECONDS)
            host.pause()
            stack.callback(host.resume)
        yield


@contextmanager
def without_power(target: Target) -> Iterator[None]:
    """Whatever was not synced is lost."""
    for host in target.victims:
        host.cut_power()
    yield
    for host in target.victims:
        host.restore_power()
        host.start()


@contextmanager
def slow_fsync(target: Target) -> Iterator[None]:
    """Each takes longer, and may outlast an election timeout."""
    with ExitStack() as stack:
        for host in target.victims:
            stack.enter_context(host.fsync_does(f"slow {target.chance.randint(*SLOW_MS)}"))
        yield


def follows_log(host: Host, hosts: Hosts) -> bool:
    """Whether the node has all that any knew to be committed a moment ago."""
    statuses = [each.status() for each in hosts.all]
    committed = max((status["commit_index"] for status in statuses if status), default=0)
    status = host.status()
    return status is not None and status["last_log_index"] >= committed > 0


@contextmanager
def failing_fsync(target: Target) -> Iterator[None]:
    """A node stops at the first one, and is started once its disk has been mended.

    One that is behind the log only refuses the snapshot it is sent, and takes it later.
    """
    for host in target.victims:
        eventually("it follows", partial(follows_log, host, target.hosts), PATIENCE_SECONDS)
        with host.fsync_does("fail"):
            host.await_end()
    yield
    for host in target.victims:
        host.start()


@contextmanager
def full_disk(target: Target) -> Iterator[None]:
    """To the last byte. Who comes back has room of its own there; who is new has not."""
    fillings = [host.directory / "filling" for host in target.victims]
    for host in target.victims:
        host.await_first_start()
    for filling in fillings:
        fill(filling)
    yield
    for filling in fillings:
        filling.unlink()


@contextmanager
def clock_set(target: Target) -> Iterator[None]:
    """It jumps by minutes, and stays wrong."""
    for host in target.victims:
        host.clock.set(target.chance.randint(-MAX_SKEW_SECONDS, MAX_SKEW_SECONDS))
    yield


@contextmanager
def replaced(target: Target) -> Iterator[None]:
    """Removed from the cluster; they join anew, from empty disks."""
    for host in target.victims:
        others = [each for each in target.hosts.all if each is not host]
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not ask(target.chance.choice(others), "/remove", host):
            assert time.monotonic() < deadline, f"{host.node_id} cannot be removed"
            time.sleep(ASKING_SECONDS)
        host.kill()
        host.wipe_disk()
    yield
    for host in target.victims:
        host.start()


@contextmanager
def asked_to_lead(target: Target) -> Iterator[None]:
    """Through any node; it may refuse."""
    for host in target.victims:
        ask(target.chance.choice(target.hosts.all), "/leader", host)
    yield


def ask(node: Host, path: str, about: Host) -> bool:
    """Ask a node to do something about another; whether it says that it is done."""
    body = json.dumps({"id": about.node_id}).encode()
    try:
        return node.request("POST", path, body)[0] == 200
    except (OSError, http.client.HTTPException):
        return False

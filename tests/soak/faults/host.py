"""Host faults: killed and paused processes, disks, clocks and membership changes."""

from __future__ import annotations

import http.client
import json
import os
import signal
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial

from tests.soak.faults.victims import Target
from tests.soak.hosts import HANG_TIMEOUT_SECONDS, Host, Hosts
from tests.support.cluster.clocks import MAX_SKEW_SECONDS
from tests.support.cluster.loop_disk import fill
from tests.support.waiting import eventually

SLOW_MS = (20, 1500)  # from a busy disk to more than two election timeouts
RETRY_SECONDS = 0.1


@contextmanager
def killed(target: Target) -> Iterator[None]:
    """Kill the nodes simultaneously, then restart them."""
    for host in target.victims:
        host.kill()
    yield
    for host in target.victims:
        host.start()


@contextmanager
def main_process_killed(target: Target) -> Iterator[None]:
    """Kill the main process, which makes the supervisor exit too."""
    for host in target.victims:
        os.kill(host.main_process(), signal.SIGKILL)
        host.await_exit()
    yield
    for host in target.victims:
        host.start()


@contextmanager
def paused(target: Target) -> Iterator[None]:
    """Suspend the nodes. After resuming, a former leader may believe that it still leads."""
    with ExitStack() as stack:
        for host in target.victims:
            eventually("the node has started", host.has_come_up, HANG_TIMEOUT_SECONDS)
            host.pause()
            stack.callback(host.resume)
        yield


@contextmanager
def without_power(target: Target) -> Iterator[None]:
    """Cut the power, which loses all unsynced writes, then restart."""
    for host in target.victims:
        host.cut_power()
    yield
    for host in target.victims:
        host.restore_power()
        host.start()


@contextmanager
def slow_fsync(target: Target) -> Iterator[None]:
    """Delay every sync, possibly beyond an election timeout."""
    with ExitStack() as stack:
        for host in target.victims:
            stack.enter_context(host.fsync_fault(f"slow {target.rng.randint(*SLOW_MS)}"))
        yield


def is_caught_up(host: Host, hosts: Hosts) -> bool:
    """Return whether the node has every entry that any node reports as committed."""
    statuses = [each.status() for each in hosts.all]
    committed = max((status["commit_index"] for status in statuses if status), default=0)
    status = host.status()
    return status is not None and status["last_log_index"] >= committed > 0


@contextmanager
def failing_fsync(target: Target) -> Iterator[None]:
    """Make syncs fail until the node exits, then restart it with a working disk.

    The node must be caught up first: a lagging one would only reject a snapshot and retry later.
    """
    for host in target.victims:
        eventually(
            "the node is caught up", partial(is_caught_up, host, target.hosts), HANG_TIMEOUT_SECONDS
        )
        with host.fsync_fault("fail"):
            host.await_exit()
    yield
    for host in target.victims:
        host.start()


@contextmanager
def full_disk(target: Target) -> Iterator[None]:
    """Fill the disk completely. A new node must first have created its ballast file."""
    fillers = [host.directory / "filling" for host in target.victims]
    for host in target.victims:
        host.await_first_start()
    for filler in fillers:
        fill(filler)
    yield
    for filler in fillers:
        filler.unlink()


@contextmanager
def clock_jump(target: Target) -> Iterator[None]:
    """Move the wall clock by minutes, permanently."""
    for host in target.victims:
        host.clock.set(target.rng.randint(-MAX_SKEW_SECONDS, MAX_SKEW_SECONDS))
    yield


@contextmanager
def replaced(target: Target) -> Iterator[None]:
    """Remove the nodes from the cluster, and let them rejoin with empty disks."""
    for host in target.victims:
        others = [each for each in target.hosts.all if each is not host]
        deadline = time.monotonic() + HANG_TIMEOUT_SECONDS
        while not admin_request(target.rng.choice(others), "/remove", host):
            assert time.monotonic() < deadline, f"{host.node_id} cannot be removed"
            time.sleep(RETRY_SECONDS)
        host.kill()
        host.wipe_disk()
    yield
    for host in target.victims:
        host.start()


@contextmanager
def leadership_transfer(target: Target) -> Iterator[None]:
    """Request a leadership transfer through any node. The request may be rejected."""
    for host in target.victims:
        admin_request(target.rng.choice(target.hosts.all), "/leader", host)
    yield


def admin_request(node: Host, path: str, member: Host) -> bool:
    """Send an admin request about a member, and return whether it succeeded."""
    body = json.dumps({"id": member.node_id}).encode()
    try:
        return node.request("POST", path, body)[0] == 200
    except OSError, http.client.HTTPException:
        return False

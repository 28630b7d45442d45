"""Ways to abandon a node's history, and a lock's waiter that outlasts them."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import contextmanager, suppress
from pathlib import Path

from anchor.client import Client, LockLost
from tests.support.cluster.backups import endpoints, run_cli
from tests.support.cluster.processes import ROOT, NodeProcess, running_cluster
from tests.support.waiting import READY_SECONDS, eventually


def save_backup(node: NodeProcess, file: Path) -> Callable[[Path], None]:
    """Save a backup and return a function that restores it into a directory."""
    endpoint = f"127.0.0.1:{node.http_port}"
    assert run_cli("snapshot", "save", file, "--endpoints", endpoint).returncode == 0
    identity_flags = ("--id", node.node_id, "--port", node.port, "--http-port", node.http_port)

    def restore(directory: Path) -> None:
        result = run_cli("snapshot", "restore", file, *identity_flags, "--dir", directory)
        assert (result.returncode, result.stderr) == (0, "")

    return restore


def copy_disk(node: NodeProcess, copy: Path) -> Callable[[Path], None]:
    """Copy the data directory and return a function that recovers a node from the copy."""
    node.stop()
    shutil.copytree(node.directory, copy, ignore=shutil.ignore_patterns("ballast"))
    node.start()

    def recover(directory: Path) -> None:
        shutil.copytree(copy, directory)
        members = f"{node.node_id}={node.address}"
        result = run_cli("recover", "--dir", directory, "--members", members, "--yes")
        assert (result.returncode, result.stderr) == (0, "")

    return recover


WRITES = 30


def roll_back(node, copy):
    """Copy the data directory and return a function that puts the copy back, unannounced."""
    node.stop()
    shutil.copytree(node.directory, copy, ignore=shutil.ignore_patterns("ballast"))
    node.start()
    return lambda directory: shutil.copytree(copy, directory)


def abandon(node, restore):
    """Restart the node from its preserved state."""
    node.stop()
    node.directory = node.directory.with_name(f"{node.directory.name}-again")
    restore(node.directory)
    node.start()


@contextmanager
def contender(address, sources):
    """Run ``contender.py`` with a release's client, or with this version's."""
    with subprocess.Popen(
        [sys.executable, "-P", Path(__file__).with_name("contender.py"), address],
        env=os.environ | {"PYTHONPATH": str(sources or ROOT)},
        stdout=subprocess.PIPE,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def queue_of(client):
    return sorted(client.keys("l/").entries, key=lambda each: each.create_revision)


def open_session(node):
    status, _, body = node.request("POST", "/sessions")
    assert status == 201
    return json.loads(body)["session"]


def check_old_waiter_queues_again(tmp_path, preserve, sources=None):
    """A waiter outlasts the outage, and a new client takes the lock before it reconnects."""
    with running_cluster(tmp_path, 1) as cluster:
        (node,), address = cluster.nodes, endpoints(cluster)
        restore = preserve(node, tmp_path / "kept")
        with Client(address, timeout=READY_SECONDS) as client:
            for _ in range(WRITES // 2):
                client.put("k", "abandoned")
            # The restore takes the lock from its holder too.
            with (
                suppress(LockLost),
                client.lock("l", ttl=60),
                contender(address, sources) as waiter,
            ):
                eventually("the client waits", lambda: len(queue_of(client)) == 2)
                old = queue_of(client)[1]
                waiter.send_signal(signal.SIGSTOP)
                abandon(node, restore)
                client.put("k", "new")
                # These sessions are opened at the log indexes around that of the waiter's.
                sessions = [open_session(node) for _ in range(WRITES)]
                session = next((each for each in sessions if each[:16] == old.session), sessions[0])
                put = {"put": f"l/{session[:16]}", "value": "", "session": session}
                held = client.txn([], [put]).revision
                waiter.send_signal(signal.SIGCONT)
                eventually(
                    "the waiter reacts",
                    lambda: waiter.poll() is not None or len(queue_of(client)) == 2,
                )
                assert waiter.poll() is None, "the waiter took the lock of another client"
                assert node.request("DELETE", f"/sessions/{session}")[0] == 200
                token = int(waiter.communicate(timeout=READY_SECONDS)[0])
                assert token > held
                assert preserve is roll_back or held > old.create_revision

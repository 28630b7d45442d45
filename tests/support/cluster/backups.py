"""Runs subcommands against a cluster, and waits for its archive."""

import subprocess

import pytest

from anchor.client import Client, Compacted
from tests.support.cluster import forking
from tests.support.cluster.processes import ROOT, Cluster, command
from tests.support.diagnostics.fixing import examine
from tests.support.waiting import READY_SECONDS, eventually


def archive_of(node):
    return (node.status() or {}).get("archive") or {}


def await_archived(node):
    """Wait until the node's present revision can be restored."""
    revision = eventually("the node responds", node.status)["revision"]

    def is_archived():
        archive = archive_of(node)
        is_usable = archive and not archive["waiting_for"] and not archive["failure"]
        return is_usable and archive["revision"] >= revision

    eventually(f"{node.node_id} sees revision {revision} in the archive", is_archived)


def write(client: Client, count: int) -> int:
    """Write a key ``count`` times and return the last revision."""
    for number in range(count):
        client.put("k", f"{number}")
    return client.keys("k").revision


def check_watch_fails(client: Client, revision: int) -> None:
    """Check that a watch from a revision of an earlier timeline fails as compacted."""
    with pytest.raises(Compacted) as compacted, client.watch("k", since=revision) as watch:
        next(watch)
    assert compacted.value.oldest_revision > revision


def run_cli(*arguments: object) -> subprocess.CompletedProcess[str]:
    """Run a subcommand to completion."""
    return forking.run(
        [*command(), *map(str, arguments)],
        capture_output=True,
        text=True,
        stdin=subprocess.DEVNULL,
        cwd=ROOT,
        timeout=READY_SECONDS,
        check=False,
    )


def endpoints(cluster: Cluster) -> str:
    """Return the cluster's client endpoints."""
    return ",".join(f"127.0.0.1:{node.http_port}" for node in cluster.nodes)


def backup_check(node):
    return next(each for each in examine(node)["findings"] if each["check"] == "backups")


def await_backups_pass(node):
    def has_passed():
        check = backup_check(node)
        return check["result"] == "pass" and check["message"] != "the first backup is due"

    eventually("the node responds", node.status)
    eventually("the check of the backups passes", has_passed, 600, poll_seconds=0.25)


def put(node, key):
    assert node.request("PUT", f"/kv/{key}", b"value")[0] == 200


def exported(location, key=None):
    done = run_cli("export", "--archive", location, *([f"--identity={key}"] if key else []))
    assert done.returncode == 0, done.stderr
    return done.stdout

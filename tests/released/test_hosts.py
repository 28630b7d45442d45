"""The last release's ``exec``, ``sync`` and ``cron`` run beside this version's.

Hosts are upgraded one by one. ``test_instance_states.py`` has the same for ``register``.
"""

from __future__ import annotations

import signal
from contextlib import ExitStack

import pytest

from tests.support.agent.discovery_programs import running
from tests.support.agent.fleets import SERVER, Fleet
from tests.support.cluster.processes import command, running_cluster
from tests.support.released.running import only_last, restart, run_subcommand
from tests.support.released.versions import ROOT
from tests.support.waiting import eventually

pytestmark = [pytest.mark.system, only_last]


@pytest.mark.parametrize("server", [None, SERVER], ids=["sync", "exec"])
def test_hosts_of_both_versions_take_turns_and_stop_at_each_others_failures(
    tmp_path, sources, server
):
    """The node runs the release for the first failure, and this version for the second."""
    # Without the check, a server that is slow to exit would pass its trial.
    options = ["--min-uptime=100ms", "--check=test $V != bad"] if server else []
    with running_cluster(tmp_path, 1, sources=sources) as cluster, ExitStack() as stack:
        fleet = Fleet(cluster, tmp_path, stack)
        for name, version in ("old", sources), ("new", None):
            fleet.start(name, options=options, server=server, sources=version)
        fleet.expect("current", "current")
        for first, second in ("old", "new"), ("new", "old"):
            eventually("the queue is empty", lambda: not fleet.queue())
            fleet.hosts[second].send_signal(signal.SIGSTOP)
            fleet.put("bad")
            eventually("the attempt starts", lambda first=first: first in fleet.reached("bad"))
            fleet.hosts[second].send_signal(signal.SIGCONT)
            fleet.expect("failed", "held")
            assert fleet.wait() == 1
            fleet.put(f"after-{first}")
            assert fleet.wait() == 0
            eventually(  # A host may report its state before its server has written to the log.
                "each host has started once",
                lambda first=first: sorted(fleet.reached(f"after-{first}")) == ["new", "old"],
            )
            if first == "old":
                restart(cluster.nodes[0], None)
                cluster.wait_until_healthy()
        assert fleet.reached("bad") == ["old", "new"]


def test_a_schedule_that_both_versions_share_runs_no_time_twice(tmp_path, sources):
    """Each version also runs alone once, and the node is upgraded while both compete."""
    (log := tmp_path / "runs").touch()

    def cron(name, version, schedule="@every 1s"):
        script = f"echo {name} $ANCHOR_TICK_TIME $ANCHOR_TICK_PREVIOUS >> {log}"
        words = *command(version), "cron", "job", schedule, "--", "sh", "-c", script
        return running(words, version or ROOT, ANCHOR_ENDPOINTS=node.url)

    def runs():
        return [line.split() for line in log.read_text().splitlines()]

    def await_runs(count, *names):
        seen = len(runs())
        eventually("the job runs", lambda: sum(r[0] in names for r in runs()[seen:]) >= count)

    with running_cluster(tmp_path, 1, sources=sources) as cluster:
        (node,) = cluster.nodes
        with cron("new", None, "@yearly"):  # The record starts without a claim.
            eventually("it is listed", lambda: b'"job"' in node.request("GET", "/jobs")[2])
        with cron("old", sources) as old:
            await_runs(1, "old")
            with cron("new", None) as new:
                for paused, other in (old, "new"), (new, "old"):
                    paused.send_signal(signal.SIGSTOP)
                    await_runs(1, other)
                    paused.send_signal(signal.SIGCONT)  # It wakes up with a time that is taken.
                    await_runs(2, "old", "new")
                listing = run_subcommand(None, "jobs", f"--endpoints={node.url}")
                assert listing.stdout.splitlines()[1].startswith(b"job "), listing
                restart(node, None)
                await_runs(4, "old", "new")
    times, previous = [run[1] for run in runs()], [run[2] for run in runs()[1:]]
    assert len(set(times)) == len(times)
    assert len(set(previous)) == len(previous)

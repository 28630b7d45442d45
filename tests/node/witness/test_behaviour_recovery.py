"""``recover`` and ``snapshot restore`` for a cluster that has a witness."""

import json
import shutil

import pytest

from anchor.raft import Entry, EntryKind, WitnessRecord
from anchor.storage.log.stable import Divergence
from tests.support.cluster.backups import await_archived, run_cli
from tests.support.diagnostics.fixing import wait_for
from tests.support.node.witness_pair import SHORT_TIMEOUTS, Pair, running_pair
from tests.support.storage.builders import opened
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def recover(directory, *flags):
    """Run ``recover`` and return its output as one line."""
    result = run_cli("recover", "--dir", directory, *flags)
    assert (result.returncode, result.stderr) == (0, "")
    return " ".join(result.stdout.split())


def recover_alone(node, *flags, directory=None):
    members = f"--members={node.node_id}={node.address}"
    return recover(directory or node.directory, members, "--yes", *flags)


def test_recovery_of_the_stale_node_fences_the_survivor(tmp_path):
    with running_pair(tmp_path, *SHORT_TIMEOUTS) as pair:
        stale = pair.nodes[0]
        stale.write("before")
        survivor = pair.degrade(stale)
        old_id = survivor.witness()["id"]
        shown = json.loads(recover(stale.directory, "--show", "--json"))["witness"]
        assert (shown["holders"], shown["stale"], shown["fenced"]) == (["node2"], True, False)

        # A recovery that cannot or may not fence says so, and leaves the record alone.
        copies = [shutil.copytree(stale.directory, tmp_path / name) for name in ("copy1", "copy2")]
        assert "NOT be fenced" in recover_alone(stale, "--no-fence", directory=copies[0])
        with pair.witness_outage():
            output = recover_alone(stale, directory=copies[1])
        assert "cannot be read" in output
        assert "NOT be fenced. If node node2 runs again" in output
        assert not WitnessRecord.decode(pair.stored_record()).is_fenced

        output = recover_alone(stale)
        assert "node node2 continued without node1. A recovery of node1 LOSES" in output
        assert "The witness will be fenced" in output
        eventually("the survivor steps down", lambda: survivor.status()["leader_id"] is None)
        assert survivor.witness()["state"] == "fenced"
        assert not survivor.put("refused")
        survivor.kill_and_wait()

        stale.start()
        assert stale.lacks(["before", "degraded"]) == ["degraded"]
        eventually("it has a new witness", lambda: stale.witness().get("state") == "ok")
        assert stale.witness()["id"] != old_id
        survivor.start()
        eventually("it distrusts the record", lambda: survivor.witness().get("state") == "foreign")
        assert not survivor.put("refused")

        survivor.lose_disk()
        pair.restore_redundancy()
        assert pair.degrade(stale).lacks(["before"]) == []
        assert survivor.stop() == 0
        assert "It needs no recovery" in recover(survivor.directory, "--show")


def test_restored_cluster_never_uses_the_record_of_the_original(tmp_path):
    backup, elsewhere = tmp_path / "all.backup", tmp_path / "restored"
    elsewhere.mkdir()
    with running_pair(tmp_path, *SHORT_TIMEOUTS) as original:
        survivor = original.degrade(original.nodes[0])
        backup.write_bytes(survivor.request("GET", "/snapshot")[2])
        cluster_id = survivor.status()["cluster_id"]
        survivor.kill_and_wait()
        record = original.stored_record()

        restored = Pair(elsewhere, *SHORT_TIMEOUTS, location=original.location)
        first, second = restored.nodes
        flags = f"--id={first.node_id}", f"--port={first.port}", f"--dir={first.directory}"
        assert run_cli("snapshot", "restore", backup, *flags).returncode == 0
        try:
            first.start()
            second.start()
            assert second.lacks(["degraded"]) == []
            error = eventually("it gives up", lambda: restored.leader().witness().get("error"))
            assert f"is the witness of cluster {cluster_id}" in error

            own = {"location": str(restored.storage / "witness")}
            eventually("it is set", lambda: first.call("PUT", "/witness", own)[0] == 200)
            restored.restore_redundancy()
            restored.degrade(first)
        finally:
            print(restored.logs())
            restored.kill_all()
        assert original.stored_record() == record


def test_a_survivor_that_was_rolled_back_stops_and_leaves_the_decision_to_recover(tmp_path):
    with running_pair(tmp_path, *SHORT_TIMEOUTS) as pair:
        stale = pair.nodes[0]
        survivor = pair.degrade(stale)
        survivor.kill_and_wait()
        copy = shutil.copytree(survivor.directory, tmp_path / "copy")
        survivor.start()
        survivor.write("lost")
        survivor.lose_disk()
        copy.rename(survivor.directory)
        stale.start()

        def start_and_stop(count):
            survivor.start()
            eventually("the survivor stops", lambda: survivor.has_exited)
            assert survivor.log_path.read_text().count("acknowledged writes are lost") == count
            survivor.kill_and_wait()

        start_and_stop(1)
        with pair.witness_outage():
            start_and_stop(2)
        assert not stale.put("never")
        assert "its disk was rolled back" in recover_alone(survivor)
        survivor.start()
        assert survivor.lacks(["degraded", "lost"]) == ["lost"]


def test_the_archive_is_offered_before_a_recovery(tmp_path):
    (location := tmp_path / "archive").mkdir()
    flags = f"--backup-to={location}", "--backup-continuous", "--backup-verify-every=0"
    with running_pair(tmp_path, *SHORT_TIMEOUTS, *flags) as pair:
        stale = pair.nodes[0]
        await_archived(stale)
        survivor = pair.degrade(stale)
        await_archived(survivor)
        survivor.kill_and_wait()
        stale.start()
        offer = f"snapshot restore {location}"
        eventually("the log offers it", lambda: offer in stale.log_path.read_text())
        assert "snapshot restore" in wait_for(stale, "quorum", "fail")["advice"]
        stale.kill_and_wait()
        assert offer in recover(stale.directory, "--show")
        assert '"degraded"' in run_cli("export", "--archive", location).stdout


def test_a_slow_witness_is_reported_and_still_allows_a_failover(tmp_path, mock_s3):
    with running_pair(tmp_path, *SHORT_TIMEOUTS, location="s3://bucket/witness") as pair:
        mock_s3.delay_seconds = 1.05
        leader, follower = pair.leader_first()
        pair.degrade(leader)
        wait_for(follower, "witness", "warn", "for a request, so a failover takes more than")
        status = run_cli("witness", "status", f"--endpoints=127.0.0.1:{follower.http_port}")
        assert "move it to faster storage" in status.stdout


def test_a_witness_that_reads_well_but_writes_badly_is_reported(tmp_path, mock_s3):
    with running_pair(tmp_path, location="s3://bucket/witness") as pair:
        node, _ = pair.leader_first()
        command = "witness", "status", f"--endpoints=127.0.0.1:{node.http_port}"
        mock_s3.quirks.add("read-only")
        wait_for(node, "witness", "warn", "a test write failed")
        assert run_cli(*command).returncode == 1
        eventually("the node logs it", lambda: "a test write failed" in node.log_path.read_text())
        mock_s3.quirks.clear()
        mock_s3.write_delay_seconds = 1.05
        eventually("it is slow", lambda: "move it to faster storage" in run_cli(*command).stdout)
        mock_s3.write_delay_seconds = 0
        wait_for(node, "witness", "pass")
        eventually("the scratch records are gone", lambda: [*mock_s3.objects] == ["witness"])


def test_discarding_an_entry_fences_the_witness(tmp_path):
    with running_pair(tmp_path, *SHORT_TIMEOUTS) as pair:
        survivor = pair.degrade(pair.nodes[0])
        survivor.kill_and_wait()
        with opened(survivor.directory, survivor.node_id) as directory:
            index, term = directory.log.last_index() + 1, directory.log.hard_state().term
            directory.log.append([Entry(index, term, EntryKind.COMMAND, b"\xff")])
            directory.log.sync()
        shown = json.loads(recover(survivor.directory, "--show", "--json"))
        assert shown["failed_entry"]["index"] == index
        assert "start it as usual" not in recover_alone(survivor, f"--discard-from={index}")
        assert WitnessRecord.decode(pair.stored_record()).is_fenced
        survivor.start()
        assert not survivor.lacks(["degraded"])


def test_a_diverged_node_is_not_advised_to_start_as_usual(tmp_path):
    with running_pair(tmp_path, *SHORT_TIMEOUTS) as pair:
        survivor = pair.degrade(pair.nodes[0])
        survivor.kill_and_wait()
        assert "start it as usual" in recover(survivor.directory, "--show")
        with opened(survivor.directory, survivor.node_id) as directory:
            directory.mark_diverged(Divergence(1, is_outvoted=False))
        shown = recover(survivor.directory, "--show")
        assert "may be WRONG" in shown
        assert "start it as usual" not in shown

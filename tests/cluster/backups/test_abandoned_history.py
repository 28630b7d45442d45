"""Nothing that a client kept from an abandoned history matches anything in the new one."""

from __future__ import annotations

import shutil

import pytest

from anchor.client import Client, PreconditionFailed
from tests.support.cluster.abandoning import (
    WRITES,
    abandon,
    check_old_waiter_queues_again,
    copy_disk,
    open_session,
    queue_of,
    roll_back,
    save_backup,
)
from tests.support.cluster.backups import await_archived, endpoints, run_cli
from tests.support.cluster.processes import running_cluster
from tests.support.waiting import READY_SECONDS

pytestmark = pytest.mark.system


@pytest.mark.parametrize("preserve", [save_backup, copy_disk, roll_back])
def test_an_old_waiter_does_not_take_the_queue_key_of_a_new_client(tmp_path, preserve):
    check_old_waiter_queues_again(tmp_path, preserve)


@pytest.mark.parametrize("preserve", [save_backup, copy_disk])
def test_a_waiter_in_the_old_state_does_not_share_the_lock_with_its_holder(tmp_path, preserve):
    """In the abandoned history, an operator broke the lock and the waiter got it."""
    with running_cluster(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        with Client(endpoints(cluster), timeout=READY_SECONDS) as client:
            holder, waiter = open_session(node), open_session(node)
            for session in (holder, waiter):
                client.txn([], [{"put": f"l/{session[:16]}", "value": "", "session": session}])
            restore = preserve(node, tmp_path / "kept")
            client.delete(f"l/{holder[:16]}")
            abandon(node, restore)
            assert [each.session for each in queue_of(client)] == [holder[:16]]
            assert node.request("POST", f"/sessions/{holder}/keepalive")[0] == 200
            assert node.request("POST", f"/sessions/{waiter}/keepalive")[0] in {404, 410}


@pytest.mark.parametrize("preserve", [save_backup, copy_disk])
def test_an_etag_of_an_abandoned_history_never_matches(tmp_path, preserve):
    """The same state is restored twice, and then a state of the restored cluster."""
    with running_cluster(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        with Client(endpoints(cluster), timeout=READY_SECONDS) as client:
            saved = client.put("k", "saved")
            restore = preserve(node, tmp_path / "kept")
            for life in range(3):
                if life == 2:
                    saved = client.put("k", "saved")
                    restore = preserve(node, tmp_path / "kept later")
                abandoned = [client.put("k", "abandoned") for _ in range(WRITES)]
                abandon(node, restore)
                first = client.put_if("k", "new", saved)
                assert first > max(abandoned)
                with pytest.raises(PreconditionFailed):
                    client.put_if("k", "stale", abandoned[-1])
                client.put_if("k", "newer", first)


def check_new_history(cluster, keep, go_back):
    """A holder and a waiter are kept. Then the waiter gets the lock, and that is abandoned."""
    node = cluster.nodes[0]
    with Client(endpoints(cluster), timeout=READY_SECONDS) as client:
        holder, waiter = open_session(node), open_session(node)
        for session in (holder, waiter):
            client.txn([], [{"put": f"l/{session[:16]}", "value": "", "session": session}])
        kept = keep(client.put("k", "kept").revision)
        client.delete(f"l/{holder[:16]}")
        abandoned = [client.put("k", "abandoned") for _ in range(WRITES)]
        with client.lock("other") as lock:
            token = lock.token
        go_back(kept)
        assert client.get("k") == b"kept"
        assert client.put("k", "new") > max(abandoned)
        assert [each.session for each in queue_of(client)] == [holder[:16]]
        with client.lock("other") as lock:
            assert lock.token > token


def test_a_recovery_with_several_members_abandons_its_identifiers(tmp_path):
    with running_cluster(tmp_path, 2) as cluster:

        def keep(_revision):
            cluster.kill_all()
            ignored = shutil.ignore_patterns("ballast")
            copies = [
                shutil.copytree(node.directory, tmp_path / f"{node.node_id}-kept", ignore=ignored)
                for node in cluster.nodes
            ]
            cluster.start()
            return copies

        def go_back(copies):
            for node, copy in zip(cluster.nodes, copies, strict=True):
                node.kill()
                node.directory = copy
            members = ",".join(f"{node.node_id}={node.address}" for node in cluster.nodes)
            result = run_cli("recover", "--dir", copies[0], "--members", members, "--yes")
            assert result.returncode == 0, result.stderr
            cluster.start()

        check_new_history(cluster, keep, go_back)


def test_a_restore_from_an_archive_abandons_its_identifiers(tmp_path):
    location = tmp_path / "archive"
    location.mkdir()
    with running_cluster(tmp_path, 1, f"--backup-to={location}", "--backup-continuous") as cluster:
        (node,) = cluster.nodes
        await_archived(node)
        flags = ("--id", node.node_id, "--port", node.port, "--http-port", node.http_port)

        def go_back(revision):
            def restore(directory):
                words = "snapshot", "restore", location, f"--to={revision}", f"--dir={directory}"
                result = run_cli(*words, *flags)
                assert result.returncode == 0, result.stderr

            await_archived(node)
            abandon(node, restore)

        check_new_history(cluster, lambda revision: revision, go_back)

"""A host that is replaced without ``--backup-recipient`` writes nothing unencrypted."""

import pytest

from tests.support.backup.location_keys import new_identity
from tests.support.cluster.backups import (
    await_archived,
    await_backups_pass,
    backup_check,
    exported,
    put,
    run_cli,
)
from tests.support.cluster.processes import running_cluster
from tests.support.released.running import require_sources
from tests.support.released.versions import LAST
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def unencrypted(location):
    return [each.name for each in location.rglob("*") if each.suffix in {".backup", ".segment"}]


def restart(cluster, node, *flags):
    node.stop()
    node._flags = flags
    node.start()
    cluster.wait_until_healthy()


def replace(cluster, node, *flags):
    node.lose_disk()
    node._peers = [each.address for each in cluster.nodes if each is not node]
    node._flags = *flags, "--replace"
    node.start()
    cluster.wait_until_healthy()


def test_shared_archive_stays_encrypted_until_no_member_has_the_flag(tmp_path):
    (location := tmp_path / "archive").mkdir()
    flags = f"--backup-to={location}", "--backup-continuous"
    recipient = f"--backup-recipient={new_identity(tmp_path / 'key')}"
    with running_cluster(tmp_path, 3, *flags, recipient) as cluster:
        first, second, third = cluster.nodes
        await_archived(first)
        replace(cluster, first, *flags)
        put(first, "replaced")
        await_archived(first)
        assert "on node1, backups stay encrypted" in backup_check(second)["message"]

        restart(cluster, second, *flags)
        eventually("node2 has the keys", lambda: "of node3" in second.log_path.read_text())
        third.kill()  # the only member that has the flag
        cluster.leader()
        put(first, "alone")
        await_archived(first)
        assert unencrypted(location) == []
        assert '"alone"' in exported(location, tmp_path / "key")

        third._flags = flags
        third.start()
        await_backups_pass(first)
        put(first, "off")
        await_archived(first)
        assert '"off"' in exported(location)


@pytest.mark.parametrize("others", ["this version", "the last release"])
def test_directory_of_a_single_node_gets_encrypted_backups(tmp_path, others):
    """The other members never see this directory, so they could not step in."""
    (location := tmp_path / "own").mkdir()
    recipient = f"--backup-recipient={new_identity(tmp_path / 'key')}"
    with running_cluster(tmp_path, 3, f"--stay-at-protocol={LAST.protocol}") as cluster:
        first, _, third = cluster.nodes  # the second has no schedule
        put(first, "kept")
        third.sources = require_sources(LAST) if others == "the last release" else None
        restart(cluster, third, *third._flags, f"--backup-to={tmp_path}", recipient)
        replace(cluster, first, *first._flags, f"--backup-to={location}")
        eventually("there is a backup", lambda: [*location.glob("anchor-*")], 600)
    assert unencrypted(location) == []
    assert '"kept"' in exported(location, tmp_path / "key")


def test_restored_node_encrypts_until_the_operator_confirms(tmp_path):
    (location := tmp_path / "archive").mkdir()
    flags, key = (f"--backup-to={location}", "--backup-continuous"), tmp_path / "key"
    with running_cluster(tmp_path, 1, *flags, f"--backup-recipient={new_identity(key)}") as cluster:
        (node,) = cluster.nodes
        await_archived(node)
        node.stop()
        node.directory, node._flags = tmp_path / "new", flags
        target = f"--dir={node.directory}", f"--port={node.port}", f"--http-port={node.http_port}"
        done = run_cli("snapshot", "restore", location, f"--identity={key}", "--id=node1", *target)
        assert "Backups stay encrypted" in done.stdout
        node.start()
        cluster.wait_until_healthy()
        put(node, "restored")
        await_archived(node)
        assert unencrypted(location) == []
        assert '"restored"' in exported(location, key)

        done = run_cli("backup", "confirm", f"--endpoints=127.0.0.1:{node.http_port}")
        assert done.stdout == "confirmed on node1\n"
        await_backups_pass(node)
        assert unencrypted(location)

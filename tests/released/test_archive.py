"""Archives, backups and witness records of the releases that have them."""

import pytest

from anchor.backup.continuous.restore_worker import check
from anchor.backup.locations import open_location
from anchor.backup.locations.backups import list_full_backups
from anchor.conventions.protocols import NEWEST_PROTOCOL
from tests.backup.locations.keys import new_identity
from tests.cluster.backups.support import (
    archive_of,
    await_archived,
    await_backups_pass,
    exported,
    put,
    run_cli,
)
from tests.cluster.harness.writers import Writers
from tests.released.running import restart, run_subcommand, single_node
from tests.released.versions import SINCE_PROTOCOL_5
from tests.support.waiting import eventually
from tests.witness.pair import Pair


@pytest.mark.stored_data
@pytest.mark.parametrize("released", SINCE_PROTOCOL_5, ids=str)
def test_rolling_upgrade_keeps_the_witness_and_leaves_no_gap_in_the_archive(
    tmp_path, released, sources
):
    def missing_from_export(version, keys):
        done = run_subcommand(version, "export", "--archive", location)
        assert done.returncode == 0, done.stderr.decode()
        return [key for key in keys if f'"{key}"' not in done.stdout.decode()]

    (location := tmp_path / "archive").mkdir()
    flags = f"--backup-to={location}", "--backup-continuous", "--snapshot-entries=40"
    with Pair(tmp_path, *flags) as pair:
        for node in pair.nodes:
            node.sources = sources
        pair.restore_redundancy()
        first, second = pair.nodes
        first.write("old")
        await_archived(first)
        old_revision, witness_id = first.status()["revision"], first.witness()["id"]
        with Writers(pair, 2, "pinned", pause_seconds=0.05) as pinned:
            for node in (second, first):
                node.stop()
                node.sources = None
                node.start(f"--stay-at-protocol={released.protocol}")
                pair.restore_redundancy()
                node.write(f"via-{node.node_id}")
                await_archived(node)
        await_archived(pair.degrade(first))
        assert second.status()["protocol_version"] == released.protocol
        assert missing_from_export(sources, (*pinned.acknowledged, "degraded")) == []
        with Writers(pair, 2, "key", pause_seconds=0.05) as writers:
            pair.restore_redundancy()
            restart(second, None)
            pair.restore_redundancy()
            eventually(
                "the protocol is upgraded",
                lambda: first.status()["protocol_version"] == NEWEST_PROTOCOL,
            )
        survivor = pair.degrade(first)
        survivor.write("upgraded")
        await_archived(survivor)
        eventually("a restore passes", lambda: archive_of(survivor)["restore_check"]["time"])
        assert (archive_of(survivor)["timeline"], survivor.witness()["id"]) == (1, witness_id)
    assert len([*location.glob("gaps/*/*")]) == 1  # the start of the archive
    assert run_cli("snapshot", "info", location).stdout.endswith("All of it was verified.\n")
    assert '"old"' in run_cli("export", "--archive", location, f"--at={old_revision}").stdout
    keys = *pinned.acknowledged, "degraded", *writers.acknowledged, "upgraded"
    assert missing_from_export(None, keys) == []


@pytest.mark.parametrize("released", SINCE_PROTOCOL_5[:1], ids=str)
def test_encrypted_archive_without_records_is_checked_and_gets_a_new_backup(tmp_path, sources):
    (path := tmp_path / "archive").mkdir()
    recipient, location = new_identity(tmp_path / "key"), open_location(path)
    flags = f"--backup-to={path}", "--backup-continuous", f"--backup-recipient={recipient}"
    with single_node(tmp_path / "node", sources, 5) as node:
        node._flags += flags
        restart(node, sources)
        await_archived(node)
        put(node, "old")
        await_archived(node)
        (backup,) = list_full_backups(location)
        arguments = location, backup.cluster, archive_of(node)["index"], "", int, int
        assert "no recorded checksum" in check(*arguments)["note"]
        (path / backup.name).write_bytes(b"")
        assert check(*arguments) == {"failure": f"{backup.name}: it is empty"}
        restart(node, None)
        await_backups_pass(node)
        assert '"old"' in exported(path, tmp_path / "key")

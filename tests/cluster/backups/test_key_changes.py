"""After a change of the recipients, ``doctor`` passes only once the new key alone restores."""

import pytest

from anchor.backup.locations import open_location
from anchor.backup.locations.backups import list_full_backups
from tests.support.backup.location_keys import new_identity
from tests.support.cluster.backups import (
    await_archived,
    await_backups_pass,
    backup_check,
    exported,
    put,
)
from tests.support.cluster.processes import running_cluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def restart(node, flags, recipients):
    node.stop()
    node._flags = *flags, *(f"--backup-recipient={each}" for each in recipients)
    node.start()
    eventually("the node responds", node.status)


@pytest.mark.parametrize("is_continuous", [True, False], ids=["continuous", "scheduled"])
def test_each_kind_of_change_causes_one_backup(tmp_path, is_continuous):
    (location := tmp_path / "archive").mkdir()
    first, second = (new_identity(tmp_path / name) for name in "ab")
    flags = [f"--backup-to={location}", "--backup-keep=2", *["--backup-continuous"] * is_continuous]
    changes = {"on": ([first], "a"), "added": ([first, second], "b"), "off": ([], None)}
    with running_cluster(tmp_path, 1, *flags) as cluster:
        (node,) = cluster.nodes
        await_backups_pass(node)
        for name, (recipients, key) in changes.items():
            put(node, name)
            restart(node, flags, recipients)
            await_backups_pass(node)
            if is_continuous:
                await_archived(node)
            assert f'"{name}"' in exported(location, key and tmp_path / key)
            if name == "added":  # the order is no change
                restart(node, flags, recipients[::-1])
                await_backups_pass(node)
        assert node.log_path.read_text().count("backed up all data") == 1 + len(changes)
        assert len(list_full_backups(open_location(location))) == 2
        assert len([*location.glob(".*.recipients")]) == 1


def test_new_key_restores_the_latest_point_after_a_rolling_change(tmp_path):
    (location := tmp_path / "archive").mkdir()
    old, new = new_identity(tmp_path / "old"), new_identity(tmp_path / "new")
    flags = f"--backup-to={location}", "--backup-continuous"
    with running_cluster(tmp_path, 3, *flags, f"--backup-recipient={old}") as cluster:
        first, second, third = cluster.nodes
        await_archived(first)
        restart(first, flags, [new])
        cluster.wait_until_healthy()
        assert backup_check(first)["result"] == "fail"

        first.stop()  # another member uploads for the old key meanwhile
        cluster.leader()
        put(second, "mixed")
        await_archived(second)
        first.start()
        for node in (second, third):
            cluster.wait_until_healthy()
            restart(node, flags, [new])
        cluster.wait_until_healthy()
        put(first, "last")
        await_archived(first)
        await_backups_pass(third)
        content = exported(location, tmp_path / "new")
    assert '"mixed"' in content
    assert '"last"' in content

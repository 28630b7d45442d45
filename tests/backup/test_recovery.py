"""Recovery of real directories: an atomic, durable new configuration, with no data lost."""

from __future__ import annotations

import os
import random
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from anchor.backup import restore
from anchor.backup.recovery import examine, recover, validate_members
from anchor.conventions.protocols import BASE_PROTOCOL, NEWEST_PROTOCOL
from anchor.fsm import SetAccess, StateMachine
from anchor.raft import Configuration, Entry, EntryKind, HardState, Member, Options, Raft, Role
from anchor.storage import CorruptionError, DataDirectory, RocksLog, StorageError
from anchor.storage.errors import ForeignDirectoryError, LockedError
from tests.support.backup.samples import ADDRESSES, follower, three_members
from tests.support.fsm.entries import command, entry_of, put
from tests.support.storage.builders import copy_at_rest, opened

ALONE = {"node1": "127.0.0.1:7001"}


def set_protocol(path: Path, protocol_version: int) -> None:
    """Append a configuration with this protocol version to a :func:`follower`'s log."""
    with opened(path) as directory:
        upgraded = replace(three_members(directory), protocol_version=protocol_version)
        index = directory.log.last_index() + 1
        directory.log.append([Entry(index, 4, EntryKind.CONFIGURATION, upgraded.encode())])
        directory.log.sync()


def elected(directory: DataDirectory) -> tuple[Raft, StateMachine]:
    """Run a recovered single node until it has won its election and applied its log."""
    machine = StateMachine(directory.state)
    node_id = directory.identity.node_id
    raft = Raft(
        node_id, directory.log, Options(), random.Random(1), applied_index=machine.applied_index
    )
    raft.campaign()
    while raft.has_ready():
        ready = raft.ready()
        assert not ready.messages
        assert not ready.messages_after_persist
        directory.log.append(ready.entries, ready.hard_state)
        directory.log.sync()
        raft.persisted(ready.number)
        if ready.committed:
            machine.apply(ready.committed)
            raft.applied(ready.committed[-1].index)
    return raft, machine


def test_permissions_survive_recovery(tmp_path: Path) -> None:
    follower(tmp_path / "d", last_index=10)
    with opened(tmp_path / "d") as directory:
        change = entry_of(11, SetAccess(0, ((b"user", b"rights"),)), has_revisions=True, term=4)
        directory.log.append([change])
        directory.log.sync()
    recover(examine(tmp_path / "d"), ALONE, "new")
    with opened(tmp_path / "d") as directory:
        assert elected(directory)[1].access() == {b"user": b"rights"}


def test_examine_reports_the_directory_without_changing_it(tmp_path: Path) -> None:
    follower(tmp_path / "d")
    for _ in range(2):
        survivor = examine(tmp_path / "d")
        assert survivor.identity.node_id == "node1"
        assert survivor.identity.cluster_id == "old"
        assert (survivor.term, survivor.last_term, survivor.last_index) == (4, 1, 20)
        assert (survivor.first_index, survivor.applied_index) == (1, 10)
        assert survivor.configuration.voters == set(ADDRESSES)
        assert survivor.configuration_index == 1


def test_node_recovered_alone_leads_a_new_cluster_and_commits_its_whole_log(tmp_path: Path) -> None:
    follower(tmp_path / "d")
    survivor = examine(tmp_path / "d")
    after = recover(survivor, ALONE, "new")
    assert after.identity.cluster_id == "new"
    assert after.identity.incarnation == survivor.identity.incarnation
    assert after.configuration.voters == {"node1"}
    assert after.configuration.members["node1"] == survivor.configuration.members["node1"]
    assert (after.last_index, after.configuration_index) == (22, 21)
    assert after.last_term == after.term > 4
    assert after.applied_index == 10
    with opened(tmp_path / "d") as directory:
        assert directory.log.hard_state() == HardState(after.term, "node1")
        raft, machine = elected(directory)
        assert raft.role is Role.LEADER
        assert raft.commit_index == machine.applied_index == 23
        item = machine.get(b"k")
        assert item is not None
        assert (item.value, item.mod_index) == (b"20", 20)
        assert raft.committed_configuration.members.keys() == {"node1"}


def test_recovered_node_takes_the_new_address_and_keeps_its_client_port(tmp_path: Path) -> None:
    follower(tmp_path / "d")
    after = recover(examine(tmp_path / "d"), {"node1": "10.0.0.9:7009"}, "new")
    member = after.configuration.members["node1"]
    assert (member.address, member.http_address) == ("10.0.0.9:7009", "10.0.0.9:8001")


def test_recovery_with_several_members_keeps_the_cluster_id_and_incarnations(
    tmp_path: Path,
) -> None:
    follower(tmp_path / "d")
    survivor = examine(tmp_path / "d")
    after = recover(survivor, {"node1": ADDRESSES["node1"], "node3": ADDRESSES["node3"]}, "new")
    assert after.identity.cluster_id == "old"
    assert after.configuration.voters == {"node1", "node3"}
    assert after.configuration.members["node3"] == survivor.configuration.members["node3"]


@pytest.mark.costly
def test_two_nodes_recovered_by_mistake_have_different_terms(tmp_path: Path) -> None:
    """Otherwise their logs could silently differ at the same index and term."""
    members = {name: ADDRESSES[name] for name in ("node1", "node3")}
    terms = []
    for name in members:
        follower(tmp_path / name, name)
        terms.append(recover(examine(tmp_path / name), members, "new").last_term)
    assert len(set(terms)) == 2
    assert min(terms) > 1000  # nor may they be those of elections that a survivor has missed


def test_node_can_be_recovered_twice(tmp_path: Path) -> None:
    follower(tmp_path / "d")
    first = recover(examine(tmp_path / "d"), {"node1": "a:1"}, "new1")
    second = recover(examine(tmp_path / "d"), {"node1": "b:2"}, "new2")
    assert second.term > first.term
    assert second.last_index == first.last_index + 2
    assert second.configuration.members["node1"].address == "b:2"
    assert second.identity.cluster_id == "new2"


def test_removed_node_can_be_recovered_as_the_only_voter(tmp_path: Path) -> None:
    follower(tmp_path / "d")
    with opened(tmp_path / "d") as directory:
        others = Configuration({"node2": Member("node2")}, frozenset({"node2"}))
        entry = Entry(21, 4, EntryKind.CONFIGURATION, others.encode())
        directory.log.append([entry])
        directory.log.sync()
    survivor = examine(tmp_path / "d")
    after = recover(survivor, ALONE, "new")
    (member,) = after.configuration.members.values()
    assert member.incarnation == survivor.identity.incarnation
    assert after.configuration.voters == {"node1"}


def test_old_clusters_snapshots_are_replaced_by_a_new_one(tmp_path: Path) -> None:
    """Joining nodes need one if the log is compacted."""
    follower(tmp_path / "d")
    with opened(tmp_path / "d") as directory:
        directory.log.record_snapshot(directory.create_snapshot().metadata)
        directory.log.drop_prefix(8)
        directory.log.sync()
    recover(examine(tmp_path / "d"), ALONE, "new")
    with opened(tmp_path / "d") as directory:
        (snapshot,) = directory.snapshots.all()
        assert snapshot.manifest.cluster_id == "new"
        assert snapshot.metadata == directory.log.snapshot()
        _, machine = elected(directory)
        assert machine.applied_index == 23


def test_all_errors_in_the_member_list_are_reported(tmp_path: Path) -> None:
    follower(tmp_path / "d")
    survivor = examine(tmp_path / "d")
    members = {"node2": "h:1", "node9": "h:1"}
    assert validate_members(survivor, members) == [
        f"node1 must be in the list: {tmp_path / 'd'} is its directory",
        "node9 is not a member of this cluster: let it join when node1 runs again",
        "node2 and node9 have the same address, h:1",
    ]
    with pytest.raises(ValueError, match="node1 must be in the list"):
        recover(survivor, members, "new")
    assert examine(tmp_path / "d") == survivor


def test_recovered_cluster_of_an_old_protocol_starts_at_the_base(tmp_path: Path) -> None:
    follower(tmp_path / "d")
    set_protocol(tmp_path / "d", 2)
    survivor = examine(tmp_path / "d")
    assert survivor.configuration.protocol_version == 2
    after = recover(survivor, ALONE, "new")
    assert after.configuration.protocol_version == BASE_PROTOCOL


def test_cluster_with_a_newer_protocol_is_not_recovered(tmp_path: Path) -> None:
    follower(tmp_path / "d")
    set_protocol(tmp_path / "d", NEWEST_PROTOCOL + 1)
    survivor = examine(tmp_path / "d")
    (error,) = validate_members(survivor, ALONE)
    assert f"uses protocol {NEWEST_PROTOCOL + 1}" in error
    with pytest.raises(ValueError, match="uses protocol"):
        recover(survivor, ALONE, "new")
    assert examine(tmp_path / "d") == survivor


def test_error_after_the_recovery_says_that_it_is_complete(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the operator might recover another node too."""
    follower(tmp_path / "d")
    with opened(tmp_path / "d") as directory:
        directory.log.record_snapshot(directory.create_snapshot().metadata)
        directory.log.drop_prefix(8)
        directory.log.sync()

    def fail(_directory: object) -> None:
        raise StorageError("no snapshot today")

    with monkeypatch.context() as patch:
        patch.setattr(DataDirectory, "create_snapshot", fail)
        with pytest.raises(StorageError, match=r"no snapshot today; the recovery itself is comp"):
            recover(examine(tmp_path / "d"), ALONE, "new")
    assert examine(tmp_path / "d").configuration.voters == {"node1"}


def test_running_node_is_neither_examined_nor_recovered(tmp_path: Path) -> None:
    follower(tmp_path / "d")
    survivor = examine(tmp_path / "d")
    with opened(tmp_path / "d"):
        with pytest.raises(LockedError, match="is in use by process"):
            examine(tmp_path / "d")
        with pytest.raises(LockedError, match="is in use by process"):
            recover(survivor, ALONE, "new")
    assert examine(tmp_path / "d") == survivor


def test_directory_that_changed_since_it_was_examined_is_not_recovered(tmp_path: Path) -> None:
    follower(tmp_path / "d")
    survivor = examine(tmp_path / "d")
    with opened(tmp_path / "d") as directory:
        directory.log.append([command(21, put(b"k", b"21"))])
        directory.log.sync()
    with pytest.raises(StorageError, match="has changed since"):
        recover(survivor, ALONE, "new")
    assert examine(tmp_path / "d").identity.cluster_id == "old"


def test_missing_empty_or_never_joined_directory_is_rejected(tmp_path: Path) -> None:
    for name in ("missing", "empty"):
        if name == "empty":
            (tmp_path / name).mkdir()
        with pytest.raises(ForeignDirectoryError, match="holds no node's data"):
            examine(tmp_path / name)
    assert not (tmp_path / "missing").exists()
    assert not list((tmp_path / "empty").iterdir())
    with opened(tmp_path / "new"):
        pass
    with pytest.raises(ForeignDirectoryError, match="never been in a cluster"):
        examine(tmp_path / "new")


def test_damaged_directory_is_not_recovered(tmp_path: Path) -> None:
    follower(tmp_path / "d")
    mark = tmp_path / "d" / "synced"
    mark.write_bytes(mark.read_bytes()[:-1] + b"?")
    with pytest.raises(CorruptionError, match="synced: is damaged"):
        examine(tmp_path / "d")


@pytest.mark.system
def test_crash_during_recovery_leaves_the_old_or_the_new_configuration(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    follower(tmp_path / "d")
    with opened(tmp_path / "d") as directory:
        directory.log.record_snapshot(directory.create_snapshot().metadata)
        directory.log.drop_prefix(8)
        directory.log.sync()
    survivor = examine(tmp_path / "d")
    force_cluster = DataDirectory.force_cluster

    def crash_around(directory: DataDirectory, *arguments: object) -> None:
        copy_at_rest(tmp_path / "d", tmp_path / "before")
        force_cluster(directory, *arguments)  # type: ignore[arg-type]
        copy_at_rest(tmp_path / "d", tmp_path / "after")

    monkeypatch.setattr(DataDirectory, "force_cluster", crash_around)
    recover(survivor, ALONE, "new")
    before = examine(tmp_path / "before")
    assert before.identity == survivor.identity
    assert (before.term, before.last_index) == (survivor.term, survivor.last_index)
    assert before.configuration == survivor.configuration
    after = examine(tmp_path / "after")
    assert after.identity.cluster_id == "new"
    assert after.configuration.voters == {"node1"}
    with ExitStack() as stack:
        directory = stack.enter_context(opened(tmp_path / "after"))
        assert directory.snapshots.newest("new") is None
        raft, _ = elected(directory)
        assert raft.role is Role.LEADER


def test_failed_sync_fails_the_recovery(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    follower(tmp_path / "d")

    def fail(_log: object) -> None:
        raise StorageError("the disk failed")

    monkeypatch.setattr(RocksLog, "sync", fail)
    with pytest.raises(StorageError, match="the disk failed"):
        recover(examine(tmp_path / "d"), ALONE, "new")


@pytest.mark.system
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can leave files that others cannot use")
def test_root_cannot_recover_or_restore_another_users_directory(tmp_path: Path) -> None:
    """The node could not open root's files afterwards."""
    follower(tmp_path / "d")
    for item in (tmp_path / "d", *(tmp_path / "d").rglob("*")):
        os.chown(item, 65534, 65534)
    with pytest.raises(ForeignDirectoryError, match=r"belongs to user .*, and you are root"):
        examine(tmp_path / "d")
    with pytest.raises(ForeignDirectoryError, match="and you are root"):
        restore.check_empty(tmp_path / "d")


def test_damaged_snapshot_of_the_old_cluster_does_not_prevent_recovery(tmp_path: Path) -> None:
    follower(tmp_path / "d")
    with opened(tmp_path / "d") as directory:
        manifest = directory.create_snapshot().path / "manifest.json"
    manifest.write_text("{}")
    recover(examine(tmp_path / "d"), ALONE, "new")
    with opened(tmp_path / "d") as directory:
        elected(directory)

"""Every way in which protocol 5 reaches a directory raises its format, and no older one does."""

from __future__ import annotations

from pathlib import Path

import pytest

from anchor.backup.recovery import examine, recover
from anchor.backup.restore import restore
from anchor.conventions.protocols import BASE_PROTOCOL, NEWEST_PROTOCOL
from anchor.fsm.encoding.records import APPLIED_KEY
from anchor.raft import HardState
from anchor.storage import CorruptionError, DataDirectory
from anchor.storage.errors import UnsupportedFormatError
from anchor.storage.formats import FORMAT_OF_PROTOCOL
from anchor.storage.log.stable import DIRECTORY_FORMAT
from tests.support.backup.samples import INITIAL, backup_of, drained, reader
from tests.support.storage.builders import NODE_ID, as_after_a_crash, opened
from tests.support.storage.old_formats import bootstrap, each_protocol, enabling, stored_format
from tests.support.storage.snapshots import copy_snapshot


def test_each_protocol_from_5_on_has_a_format_of_its_own() -> None:
    """A new protocol without a new format would look like damage to this version."""
    assert list(FORMAT_OF_PROTOCOL) == list(range(5, NEWEST_PROTOCOL + 1))
    assert list(FORMAT_OF_PROTOCOL.values()) == list(range(2, DIRECTORY_FORMAT + 1))


@pytest.mark.system
@each_protocol
def test_bootstrap_and_recovery_store_the_format(
    tmp_path: Path, protocol: int, expected: int
) -> None:
    """Recovery rewrites the identity, which holds the format, and writes the base protocol."""
    with opened(tmp_path / "d") as directory:
        bootstrap(directory, protocol)
    assert stored_format(tmp_path / "d") == expected
    recover(examine(tmp_path / "d"), {NODE_ID: "h:1"}, "new")
    assert stored_format(tmp_path / "d") == FORMAT_OF_PROTOCOL[max(protocol, BASE_PROTOCOL)]


@each_protocol
def test_appending_the_configuration_raises_the_format(
    tmp_path: Path, protocol: int, expected: int
) -> None:
    """This is how an upgrade reaches the leader, a follower and a joining node."""
    with as_after_a_crash(tmp_path / "d", tmp_path / "crashed") as directory:
        directory.log.append([enabling(3), enabling(protocol, 2)], HardState(1))
        assert directory.identity.format_version == expected
    assert stored_format(tmp_path / "crashed") == expected


def test_later_changes_of_the_identity_keep_the_format(tmp_path: Path) -> None:
    """A joining node can receive entries before it stores the cluster ID."""
    with opened(tmp_path / "d") as directory:
        directory.log.append([enabling(5)], HardState(1))
        directory.set_cluster_id("c")
        directory.mark_stale("a vote")
        directory.clear_stale()
        identity = directory.identity
    with opened(tmp_path / "d") as directory:
        assert directory.identity == identity
    assert (identity.cluster_id, identity.format_version) == ("c", 2)


@pytest.mark.costly
@each_protocol
def test_installing_a_snapshot_raises_the_format(
    tmp_path: Path, protocol: int, expected: int
) -> None:
    """The receiver never sees the entry that enabled the protocol."""
    with opened(tmp_path / "leader") as leader, opened(tmp_path / "d") as directory:
        bootstrap(leader, protocol)
        directory.set_cluster_id("c")
        directory.log.append([], HardState(1))
        directory.install(copy_snapshot(leader.create_snapshot(), directory))
    assert stored_format(tmp_path / "d") == expected


@pytest.mark.costly
@pytest.mark.parametrize("protocol", range(4, BASE_PROTOCOL + 1))
def test_a_restored_directory_has_the_format_of_the_base_protocol(
    tmp_path: Path, protocol: int
) -> None:
    """The previous release can open it. An older one must restore the backup itself."""
    with opened(tmp_path / "source") as source:
        bootstrap(source, protocol)
        backup = backup_of(source)
        content = drained(backup)
        backup.close()
    restore(reader(content), tmp_path / "d", INITIAL)
    assert stored_format(tmp_path / "d", INITIAL.node_id) == FORMAT_OF_PROTOCOL[BASE_PROTOCOL]


@pytest.mark.parametrize(
    ("protocol", "error", "advice"),
    [
        (NEWEST_PROTOCOL, CorruptionError, "stop using this copy"),
        (NEWEST_PROTOCOL + 1, UnsupportedFormatError, "use a newer version"),
    ],
)
def test_an_unreadable_state_is_damage_only_under_a_known_protocol(
    tmp_path: Path, protocol: int, error: type[Exception], advice: str
) -> None:
    """This holds at startup and in ``recover``, even if the format was not raised."""
    with opened(tmp_path / "d") as directory:
        bootstrap(directory, NEWEST_PROTOCOL)
        directory.log.append([enabling(protocol, 2)])
        directory.state.write({APPLIED_KEY: b"\xff a record of an unknown layout"})
    with pytest.raises(error, match=advice):
        DataDirectory.open(tmp_path / "d", NODE_ID)
    with pytest.raises(error, match=advice):
        examine(tmp_path / "d")

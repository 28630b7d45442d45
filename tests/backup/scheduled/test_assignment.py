"""Exactly one node takes the backups, whichever nodes are up."""

from __future__ import annotations

from math import inf
from types import SimpleNamespace

from anchor.backup.scheduled.assignment import TAKEOVER_SECONDS, BackupAssignment
from anchor.backup.scheduled.listing import BackupFile, BackupListing
from anchor.node.monitoring.health import Check, is_up_to_date
from tests.support.storage.builders import configuration

INTERVAL, NOW = 21_600.0, 1e9


def backup_by(node_id: str, hours: float, modified_at: float = 0.0) -> BackupFile:
    """Return a backup that the node started this many hours ago."""
    return BackupFile(f"{node_id}-{hours}", NOW - hours * 3600, modified_at, node_id, 1, False)


class World:
    """Three voters. ``silent`` holds the seconds since each one's last message."""

    def __init__(self) -> None:
        self.silent: dict[str, float | None] = {}
        self.failing: set[str] = set()  # "<node> <check>"
        self.now = 0.0
        self._assignments: dict[str, BackupAssignment] = {}

    def due(
        self, node_id: str, *finished: BackupFile, in_progress: BackupFile | None = None
    ) -> bool:
        """Return whether the node should take a backup, given these files."""
        listing = BackupListing(finished, (in_progress,) if in_progress else ())
        if node_id not in self._assignments:
            self._assignments[node_id] = self._make(node_id)
        return self._assignments[node_id].is_due(listing, NOW)

    def due_after_idle(self, node_id: str, *finished: BackupFile) -> bool:
        """Like ``due``, but after a long time without changes."""
        self.due(node_id, *finished)
        self.now += 2 * TAKEOVER_SECONDS
        return self.due(node_id, *finished)

    def _make(self, node_id: str) -> BackupAssignment:
        def is_ready() -> bool:
            names = ("membership", "leader", "caught_up", "disk")
            return is_up_to_date(
                [Check(n, f"{node_id} {n}" not in self.failing, "") for n in names]
            )

        raft = SimpleNamespace(id=node_id, configuration=configuration("n1", "n2", "n3"))
        transport = SimpleNamespace(
            silent_seconds=lambda member_id: self.silent.get(member_id, 0.1)
        )
        return BackupAssignment(raft, transport, is_ready, INTERVAL, lambda: self.now)


def test_first_voter_takes_a_backup_when_the_newest_file_is_old() -> None:
    world = World()
    assert world.due("n1")
    assert not world.due("n1", backup_by("n1", 5.9))
    assert not world.due("n1", backup_by("n2", 5.9))
    assert world.due("n1", backup_by("n1", 12), backup_by("n1", 6.1))
    assert not any(world.due(node) for node in ("n2", "n3"))  # with local directories


def test_next_voter_takes_over_after_a_long_absence() -> None:
    """A restart is too short for that, and the first voter resumes as soon as it is back."""
    world = World()
    world.silent["n1"] = TAKEOVER_SECONDS - 1
    assert not world.due("n2")
    world.silent["n1"] = TAKEOVER_SECONDS + 1
    assert world.due("n2")
    assert not world.due("n3")
    world.silent["n2"] = inf
    assert world.due("n3")
    world.silent["n1"] = 0.0
    assert not world.due("n3")


def test_voter_that_was_never_seen_gets_time_to_start() -> None:
    world = World()
    world.silent["n1"] = None
    assert not world.due("n2")
    world.now += TAKEOVER_SECONDS - 1
    assert not world.due("n2")
    world.now += 2
    assert world.due("n2")


def test_in_a_shared_directory_later_voters_step_in_after_missed_intervals() -> None:
    world = World()
    assert not world.due_after_idle("n2", backup_by("n1", 11.9))
    assert world.due_after_idle("n2", backup_by("n1", 12.1))
    assert not world.due_after_idle("n3", backup_by("n1", 12.1))
    assert world.due_after_idle("n3", backup_by("n1", 18.1))


def test_later_voters_wait_for_a_backup_that_outlasts_the_interval() -> None:
    """The file server's clock does not matter."""
    world, slow = World(), backup_by("n1", 30)
    assert [world.due(node, slow) for node in ("n1", "n2", "n3")] == [True, False, False]
    for modified_at in (0, 2 * NOW, 1, 2, 3):
        world.now += TAKEOVER_SECONDS
        assert not any(
            world.due(n, slow, in_progress=backup_by("n1", 1, modified_at)) for n in ("n2", "n3")
        )
    world.now += 2 * TAKEOVER_SECONDS
    assert not any(world.due(node, slow, backup_by("n1", 20)) for node in ("n2", "n3"))


def test_stalled_backup_is_taken_over_by_the_second_voter_only() -> None:
    world, last, stuck = World(), backup_by("n1", 30), backup_by("n1", 24)
    assert not any(world.due(node, last, in_progress=stuck) for node in ("n2", "n3"))
    world.now += TAKEOVER_SECONDS
    assert [world.due(node, last, in_progress=stuck) for node in ("n2", "n3")] == [True, False]
    world.now += TAKEOVER_SECONDS
    assert not world.due("n3", last, in_progress=backup_by("n2", 0))


def test_retries_do_not_count_as_progress() -> None:
    """Each attempt grows, but none finishes."""
    world, last = World(), backup_by("n1", 30)
    assert not world.due("n2", last, in_progress=backup_by("n1", 2))
    world.now += TAKEOVER_SECONDS
    assert world.due("n2", last, in_progress=backup_by("n1", 1))


def test_progress_counts_again_after_a_finished_backup() -> None:
    """This holds even if a backup that started later finished sooner and stays the newest."""
    world, quick = World(), backup_by("n2", 20)
    assert not world.due("n2", backup_by("n1", 40), quick, in_progress=backup_by("n1", 21))
    for modified_at in range(3):
        world.now += TAKEOVER_SECONDS
        assert not world.due(
            "n2", backup_by("n1", 21), quick, in_progress=backup_by("n1", 1, modified_at)
        )


def test_emptied_shared_directory_keeps_the_order_of_voters() -> None:
    world = World()
    assert not world.due_after_idle("n2", backup_by("n1", 1))
    assert [world.due(node) for node in ("n1", "n2")] == [True, False]
    assert world.due_after_idle("n2")


def test_substitute_continues_when_only_its_own_backups_remain() -> None:
    """The directory then looks like a local one."""
    world = World()
    assert world.due_after_idle("n2", backup_by("n1", 12.1))
    assert world.due_after_idle("n2", backup_by("n2", 12.1))
    assert not World().due_after_idle("n2", backup_by("n2", 12.1))


def test_node_that_is_not_up_to_date_takes_no_backup() -> None:
    """A full disk does not disqualify it."""
    world = World()
    for check in ("membership", "leader", "caught_up"):
        world.failing = {f"n1 {check}"}
        assert not world.due("n1")
    world.failing = {"n1 disk"}
    assert world.due("n1")

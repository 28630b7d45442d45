"""Exactly one node takes the backups, whichever nodes are up."""

from __future__ import annotations

from math import inf
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, cast

from anchor.node.backups.assignment import TAKEOVER_SECONDS, BackupAssignment
from anchor.node.backups.directory import BackupFile, BackupListing
from tests.storage.building import configuration

if TYPE_CHECKING:
    from anchor.node.node import Node
    from anchor.transport import Transport

EVERY, NOW = 21_600.0, 1e9


def by(node_id: str, hours: float, written_at: float = 0.0) -> BackupFile:
    """Return a backup that the node started this many hours ago."""
    return BackupFile(Path(f"{node_id}-{hours}"), NOW - hours * 3600, written_at, node_id, 1, False)


class World:
    """Three voters. ``silent`` holds the seconds since each one's last message."""

    def __init__(self) -> None:
        self.quiet: dict[str, float | None] = {}
        self.unfit: set[str] = set()  # "<node> <check>"
        self.now = 0.0
        self._turns: dict[str, BackupAssignment] = {}

    def due(self, node_id: str, *made: BackupFile, begun: BackupFile | None = None) -> bool:
        """Return whether the node should take a backup, given these files."""
        contents = BackupListing(made, (begun,) if begun else ())
        if node_id not in self._turns:
            self._turns[node_id] = self._make(node_id)
        return self._turns[node_id].is_due(contents, NOW)

    def due_at_last(self, node_id: str, *made: BackupFile) -> bool:
        """Like ``due``, but after a long time without changes."""
        self.due(node_id, *made)
        self.now += 2 * TAKEOVER_SECONDS
        return self.due(node_id, *made)

    def _make(self, node_id: str) -> BackupAssignment:
        checks = ("membership", "leader", "caught_up", "disk")
        node: Any = SimpleNamespace(
            raft=SimpleNamespace(id=node_id, configuration=configuration("n1", "n2", "n3")),
            health=lambda: [
                SimpleNamespace(name=name, passed=f"{node_id} {name}" not in self.unfit)
                for name in checks
            ],
        )
        transport: Any = SimpleNamespace(silent_seconds=lambda who: self.quiet.get(who, 0.1))
        return BackupAssignment(
            cast("Node", node), cast("Transport", transport), EVERY, lambda: self.now
        )


def test_one_node_makes_them_when_they_are_due() -> None:
    world = World()
    assert world.due("n1")
    assert not world.due("n1", by("n1", 5.9))
    assert not world.due("n1", by("n2", 5.9))
    assert world.due("n1", by("n1", 12), by("n1", 6.1))
    assert not any(world.due(node) for node in ("n2", "n3"))  # with local directories


def test_the_next_one_takes_over_from_who_is_away_for_long() -> None:
    """A restart is too short for that, and the first voter resumes as soon as it is back."""
    world = World()
    world.quiet["n1"] = TAKEOVER_SECONDS - 1
    assert not world.due("n2")
    world.quiet["n1"] = TAKEOVER_SECONDS + 1
    assert world.due("n2")
    assert not world.due("n3")
    world.quiet["n2"] = inf
    assert world.due("n3")
    world.quiet["n1"] = 0.0
    assert not world.due("n3")


def test_who_was_never_heard_of_is_given_time_to_come() -> None:
    world = World()
    world.quiet["n1"] = None
    assert not world.due("n2")
    world.now += TAKEOVER_SECONDS - 1
    assert not world.due("n2")
    world.now += 2
    assert world.due("n2")


def test_in_a_shared_folder_the_others_see_that_none_comes() -> None:
    world = World()
    assert not world.due_at_last("n2", by("n1", 11.9))
    assert world.due_at_last("n2", by("n1", 12.1))
    assert not world.due_at_last("n3", by("n1", 12.1))
    assert world.due_at_last("n3", by("n1", 18.1))


def test_nobody_joins_in_because_backups_take_longer_than_the_interval() -> None:
    """The file server's clock does not matter."""
    world, slow = World(), by("n1", 30)
    assert [world.due(node, slow) for node in ("n1", "n2", "n3")] == [True, False, False]
    for written_at in (0, 2 * NOW, 1, 2, 3):
        world.now += TAKEOVER_SECONDS
        assert not any(world.due(n, slow, begun=by("n1", 1, written_at)) for n in ("n2", "n3"))
    world.now += 2 * TAKEOVER_SECONDS
    assert not any(world.due(node, slow, by("n1", 20)) for node in ("n2", "n3"))


def test_one_that_has_stopped_to_grow_is_waited_for_no_longer() -> None:
    world, last, stuck = World(), by("n1", 30), by("n1", 24)
    assert not any(world.due(node, last, begun=stuck) for node in ("n2", "n3"))
    world.now += TAKEOVER_SECONDS
    assert [world.due(node, last, begun=stuck) for node in ("n2", "n3")] == [True, False]
    world.now += TAKEOVER_SECONDS
    assert not world.due("n3", last, begun=by("n2", 0))


def test_one_attempt_after_the_other_is_not_waited_for() -> None:
    """Each attempt grows, but none finishes."""
    world, last = World(), by("n1", 30)
    assert not world.due("n2", last, begun=by("n1", 2))
    world.now += TAKEOVER_SECONDS
    assert world.due("n2", last, begun=by("n1", 1))


def test_who_has_come_to_an_end_is_waited_for_again() -> None:
    """This holds even if a backup that started later finished sooner and stays the newest."""
    world, quick = World(), by("n2", 20)
    assert not world.due("n2", by("n1", 40), quick, begun=by("n1", 21))
    for written_at in range(3):
        world.now += TAKEOVER_SECONDS
        assert not world.due("n2", by("n1", 21), quick, begun=by("n1", 1, written_at))


def test_in_a_shared_folder_that_was_emptied_the_first_goes_first() -> None:
    world = World()
    assert not world.due_at_last("n2", by("n1", 1))
    assert [world.due(node) for node in ("n1", "n2")] == [True, False]
    assert world.due_at_last("n2")


def test_who_has_stepped_in_goes_on_when_only_its_own_are_left() -> None:
    """The directory then looks like a local one."""
    world = World()
    assert world.due_at_last("n2", by("n1", 12.1))
    assert world.due_at_last("n2", by("n2", 12.1))
    assert not World().due_at_last("n2", by("n2", 12.1))


def test_who_lacks_what_others_have_makes_none() -> None:
    """A full disk does not disqualify it."""
    world = World()
    for check in ("membership", "leader", "caught_up"):
        world.unfit = {f"n1 {check}"}
        assert not world.due("n1")
    world.unfit = {"n1 disk"}
    assert world.due("n1")

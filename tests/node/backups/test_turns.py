"""One node makes the backups, and there is always one that does."""

from __future__ import annotations

from math import inf
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, cast

from anchor.node.backups.folder import BackupFile, Contents
from anchor.node.backups.turns import PATIENCE_SECONDS, Turns
from tests.storage.building import configuration

if TYPE_CHECKING:
    from anchor.node.node import Node
    from anchor.transport import Transport

EVERY, NOW = 21_600.0, 1e9


def by(node_id: str, hours: float, written: float | None = None) -> BackupFile:
    """One that was begun so many hours ago, and last written to then, or ``written`` hours ago."""
    written_at = NOW - (hours if written is None else written) * 3600
    return BackupFile(Path(), NOW - hours * 3600, written_at, node_id, 1, False)


class World:
    """Three voters; the quiet ones have not been heard of for so long."""

    def __init__(self) -> None:
        self.quiet: dict[str, float | None] = {}
        self.unfit: set[str] = set()  # node and check
        self.now = 0.0
        self._turns: dict[str, Turns] = {}

    def due(self, node_id: str, *made: BackupFile, begun: BackupFile | None = None) -> bool:
        """Whether the node shall make one that sees these."""
        contents = Contents(made, (begun,) if begun else ())
        if node_id not in self._turns:
            self._turns[node_id] = self._make(node_id)
        return self._turns[node_id].is_due(contents, NOW)

    def _make(self, node_id: str) -> Turns:
        checks = ("membership", "leader", "caught_up", "disk")
        node: Any = SimpleNamespace(
            raft=SimpleNamespace(id=node_id, configuration=configuration("n1", "n2", "n3")),
            health=lambda: [
                SimpleNamespace(name=name, passed=f"{node_id} {name}" not in self.unfit)
                for name in checks
            ],
        )
        transport: Any = SimpleNamespace(quiet_seconds=lambda who: self.quiet.get(who, 0.1))
        return Turns(cast("Node", node), cast("Transport", transport), EVERY, lambda: self.now)


def test_one_node_makes_them_when_they_are_due() -> None:
    """By the files, whoever has made them and whenever anybody was started."""
    world = World()
    assert world.due("n1")
    assert not world.due("n1", by("n1", 5.9))
    assert not world.due("n1", by("n2", 5.9))
    assert world.due("n1", by("n1", 12), by("n1", 6.1))
    assert not any(world.due(node) for node in ("n2", "n3"))  # with folders of their own


def test_the_next_one_takes_over_from_who_is_away_for_long() -> None:
    """Not while it restarts; and it has its turn back as soon as it is there."""
    world = World()
    world.quiet["n1"] = PATIENCE_SECONDS - 1
    assert not world.due("n2")
    world.quiet["n1"] = PATIENCE_SECONDS + 1
    assert world.due("n2")
    assert not world.due("n3")
    world.quiet["n2"] = inf
    assert world.due("n3")
    world.quiet["n1"] = 0.0
    assert not world.due("n3")


def test_who_was_never_heard_of_is_given_time_to_come() -> None:
    """All nodes may have been started just now."""
    world = World()
    world.quiet["n1"] = None
    assert not world.due("n2")
    world.now += PATIENCE_SECONDS - 1
    assert not world.due("n2")
    world.now += 2
    assert world.due("n2")


def test_in_a_shared_folder_the_others_see_that_none_comes() -> None:
    """Whatever it is that keeps the first one from it; not all of them begin at once."""
    world = World()
    assert not world.due("n2", by("n1", 11.9))
    assert world.due("n2", by("n1", 12.1))
    assert not world.due("n3", by("n1", 12.1))
    assert world.due("n3", by("n1", 18.1))


def test_nobody_joins_in_because_backups_take_longer_than_the_interval() -> None:
    """The first goes on at once; the others count from the end, and wait for one that grows."""
    world, slow = World(), by("n1", 30, written=0.1)
    assert [world.due(node, slow) for node in ("n1", "n2", "n3")] == [True, False, False]
    slow, next_one = by("n1", 50, written=20), by("n1", 20, written=0.1)
    assert not any(world.due(node, slow, begun=next_one) for node in ("n2", "n3"))
    assert not world.due("n3", slow, begun=by("n2", 8, written=0.1))


def test_one_that_gets_nowhere_is_not_waited_for() -> None:
    """Neither one that has stopped to grow, nor one attempt after the other."""
    world, last = World(), by("n1", 20)
    assert not world.due("n2", last, begun=by("n1", 14, written=5.9))
    assert world.due("n2", last, begun=by("n1", 14, written=6.1))
    assert world.due("n2", last, begun=by("n1", 0.2, written=0.1))


def test_a_file_server_with_a_wrong_clock_keeps_nobody_from_taking_over() -> None:
    """One that is a minute ahead is believed; else there are the times in the names."""
    world, year = World(), 24 * 365
    assert not world.due("n2", by("n1", 13, written=-1 / 60))
    assert world.due("n2", by("n1", 13, written=-year))
    assert world.due("n2", by("n1", 13), begun=by("n1", 7, written=-year))
    assert not world.due("n2", by("n1", 11, written=year))


def test_who_lacks_what_others_have_makes_none() -> None:
    """Cut off from the leader, behind it, or no voter; a full disk is no reason."""
    world = World()
    for check in ("membership", "leader", "caught_up"):
        world.unfit = {f"n1 {check}"}
        assert not world.due("n1")
    world.unfit = {"n1 disk"}
    assert world.due("n1")

"""History is released when the disk is short, however young it is."""

from types import SimpleNamespace

from anchor.node.diskspace import history_trim
from anchor.node.diskspace.history_trim import HistoryTrimmer
from anchor.replica.errors import NoLeader
from tests.replica.replicas import World, put


def test_a_large_excess_is_released_without_waiting_for_the_next_poll(monkeypatch):
    monkeypatch.setattr(history_trim, "URGENT_EXCESS_BYTES", 1000)
    monkeypatch.setattr("anchor.fsm.apply.history.MAX_TRIMMED_RECORDS", 2)
    world = World()
    leader = world.elect("n1")
    for _ in range(40):
        put(leader, b"k", bytes(200))
        world.run()
    space = SimpleNamespace(free_bytes=5000, reserve_bytes=1000)
    trimmer = HistoryTrimmer(leader.machine, space, leader.writes)
    assert leader.machine.history_bytes() > 10_000

    trimmer.poll()
    leader.writes.fail_all(NoLeader, "no leader")
    assert not leader.writes

    trimmer.poll()
    world.run()
    assert 2000 < leader.machine.history_bytes() <= 3000

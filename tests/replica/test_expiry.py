"""The leader expires keys promptly, even with a full disk."""

from __future__ import annotations

import pytest

from anchor.fsm import Lifetime, Result, Status, Write, encode_command
from anchor.fsm.apply import expiry
from anchor.fsm.encoding.session_records import AttachedKeys
from anchor.raft import FreeSpace
from tests.support.node.replicas import TICK_MS, Client, World, converged, elected

TTL_MS = 2000


def write_expiring(world: World, count: int) -> None:
    """Write this many keys with the same TTL."""
    clients = [Client(1e9) for _ in range(count)]
    for number, client in enumerate(clients):
        key = b"%d" % number
        write = Write(key, b"v", lifetime=Lifetime(TTL_MS))
        world.replicas["n2"].write(encode_command(write), key, client)
    world.run()
    results = [client.outcomes[0] for client in clients]
    assert all(isinstance(result, Result) and result.status is Status.DONE for result in results)


def pass_time(world: World, ms: int) -> None:
    """Advance time, then let every member check for expiry once."""
    world.tick(ms // TICK_MS)
    for replica in world.replicas.values():
        replica.propose_expiry()
    world.run()


def test_keys_beyond_one_entrys_limit_expire_in_further_entries_at_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(expiry, "MAX_EXPIRED_PER_ENTRY", AttachedKeys(3, 1 << 20))
    world, leader = elected()
    write_expiring(world, 10)
    pass_time(world, TTL_MS - 1000)
    assert leader.machine.get(b"0") is not None
    last = leader.raft.last_log_index
    pass_time(world, 3000)
    assert [leader.machine.get(b"%d" % number) for number in range(10)] == [None] * 10
    assert leader.raft.last_log_index == last + 4
    assert converged(world)


def test_keys_expire_and_the_history_stays_while_most_disks_are_full() -> None:
    world, leader = elected()
    write_expiring(world, 10)
    for member_id in ("n1", "n2"):
        world.replicas[member_id].raft.set_free_space(FreeSpace.LOW)
    pass_time(world, TTL_MS + 1000)
    assert leader.machine.get(b"0") is None
    assert leader.machine.compacted == 1
    assert converged(world)

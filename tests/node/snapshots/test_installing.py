"""What happens to waiting requests when a replica installs a snapshot."""

from __future__ import annotations

from anchor.raft import Ready
from anchor.replica.errors import CommitUnknown
from tests.support.node.replicas import Client, DictStore, World, put


class Node:
    """The member n3, which falls behind and receives a snapshot of n1's state."""

    def __init__(self) -> None:
        self.world = World()
        self.leader = self.world.elect("n1")
        self.replica = self.world.replicas["n3"]
        self.installed: list[int] = []
        self.world.hosts["n3"].install = self._install  # type: ignore[method-assign]

    def _install(self, ready: Ready) -> None:
        """Install the snapshot as the node does, but in memory."""
        assert ready.snapshot is not None
        self.world.logs["n3"].install(ready.snapshot.snapshot, hard_state=ready.hard_state)
        store = DictStore()
        store.records = dict(self.world.stores["n1"].records)
        self.world.stores["n3"] = store
        self.replica.machine.load(store)
        self.installed.append(ready.snapshot.snapshot.last_included_index)

    def cut_off(self) -> None:
        """Partition n3 from the others."""
        self.world.cut = {"n3"}

    def reconnect(self) -> None:
        """Compact the leader's log and reconnect n3, which then receives a snapshot."""
        self.world.compact("n1")
        self.world.cut = set()
        self.world.tick(20)
        self.world.run()
        assert self.installed


def value_of(node: Node, key: bytes) -> bytes | None:
    """Return the key's value on n3."""
    record = node.replica.machine.get(key)
    return None if record is None else record.value


def test_member_continues_from_the_snapshot() -> None:
    node = Node()
    node.cut_off()
    put(node.leader, b"missed")
    node.world.run()
    node.reconnect()
    assert node.replica.raft.last_applied == node.replica.machine.applied_index
    put(node.leader, b"later")
    node.world.tick(10)
    assert value_of(node, b"missed") == value_of(node, b"later") == b"v"
    assert len({replica.machine.digest for replica in node.world.replicas.values()}) == 1


def test_write_covered_by_the_snapshot_has_an_unknown_outcome_and_is_not_repeated() -> None:
    node = Node()
    node.cut_off()
    client = put(node.replica, b"k")
    node.replica.work()  # the test delivers the forwarded write although n3 is cut off
    (_, _, batches) = node.world.forwarded.popleft()
    node.leader.propose_for("n3", [batch.payload for batch in batches])
    node.world.run()
    node.reconnect()
    assert isinstance(client.error, CommitUnknown)
    assert len(node.replica.writes) == 0
    node.world.tick(50)
    record = node.replica.machine.get(b"k")
    assert record is not None
    assert record.version == 1


def test_reads_waiting_for_an_index_within_the_snapshot_are_served() -> None:
    node = Node()
    put(node.leader, b"k")
    node.cut_off()
    put(node.leader, b"missed")
    node.world.run()
    waiting = Client()
    node.replica.await_applied(waiting, node.leader.machine.applied_index)
    assert waiting.outcomes == []
    node.reconnect()
    assert waiting.outcomes == [None]

"""A revoked permission is enforced on every member, even one that has not applied the change."""

from __future__ import annotations

from anchor.replica.errors import CommitUnknown, PermissionsChanged
from tests.support.node.replicas import change_permissions, put, world_with_permissions


def test_write_authorized_by_a_lagging_member_is_rejected() -> None:
    world = world_with_permissions()
    behind = world.replicas["n3"]
    world.cut = {"n3"}
    change_permissions(world.replicas["n1"], 1)
    world.run()
    client = put(behind, b"k")
    behind.work()  # sent before this member applies the change
    assert behind.machine.access_version == 1
    world.cut = set()
    world.run()
    assert [type(outcome) for outcome in client.outcomes] == [PermissionsChanged]
    world.tick(10)
    assert all(replica.machine.get(b"k") is None for replica in world.replicas.values())
    again = put(behind, b"k")  # authorized again
    world.run()
    assert not isinstance(again.outcomes[0], Exception)


def test_queued_write_is_reauthorized_when_permissions_change() -> None:
    world = world_with_permissions()
    leader = world.replicas["n1"]
    change = change_permissions(leader, 1)
    leader.work()
    client = put(leader, b"k")
    world.run()
    assert len(change.outcomes) == 1
    assert [type(outcome) for outcome in client.outcomes] == [PermissionsChanged]


def test_new_leader_accepts_writes_once_it_has_applied_its_own_term() -> None:
    """The old leader's last entries may have revoked a permission."""
    world = world_with_permissions()
    world.cut = {"n1"}
    while "n1" in {world.replicas[i].raft.leader_id for i in ("n2", "n3")}:
        world.tick()
    world.tick(400)
    leader = world.leader()
    client = put(leader, b"k")
    world.run()
    assert not isinstance(client.outcomes[0], Exception)
    assert leader.machine.applied_term == leader.raft.term


def test_write_in_doubt_with_outdated_permissions_has_an_unknown_outcome() -> None:
    """It cannot be sent again, but the leader may already have it."""
    world = world_with_permissions()
    sender = world.replicas["n3"]
    client = put(sender, b"k")
    sender.work()
    ((_, _, batches),) = world.forwarded
    world.forwarded.clear()
    sender.connection_lost()  # the leader may or may not have it
    change_permissions(world.replicas["n1"], 1)
    world.run()
    sender.tick(1)
    world.run()
    assert batches[0].auth_revision == 1
    assert [type(outcome) for outcome in client.outcomes] == [CommitUnknown]

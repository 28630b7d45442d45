"""Forwarding writes to the leader, and the leader's handling of them."""

from __future__ import annotations

from collections.abc import Sequence
from types import SimpleNamespace
from typing import cast
from unittest.mock import Mock

import pytest

from anchor.fsm import (
    CloseSession,
    Command,
    KeepAlive,
    OpenSession,
    encode_batch,
    encode_command,
    encode_delete,
    encode_put,
)
from anchor.node.requests.forwarding import MAX_REQUEST_BYTES, Forwarding
from anchor.replica.errors import PermissionsChanged
from anchor.replica.replica import Replica
from anchor.replica.writes import PendingBatch
from anchor.transport import ForwardRequest, ForwardResponse, Transport, TransportError
from tests.support.node.replicas import World, change_permissions, world_with_permissions


class Leader:
    """A fake transport, stream and replica in one. Its first stream may be broken."""

    def __init__(self, *, first_breaks: bool) -> None:
        self.breaks = first_breaks
        self.proposed: list[Sequence[bytes]] = []
        self.rejected: list[PendingBatch] = []
        self.leader_id, self.closed = "leader", False

    def forward(self, _: str) -> Leader:
        """Open a stream."""
        self.closed = False
        return self

    def propose(self, _: int, payloads: Sequence[bytes], __: int) -> None:
        """Record the forwarded batches."""
        if self.breaks:
            self.breaks, self.closed = False, True
            raise TransportError("broken")
        self.proposed.append(payloads)

    def close(self) -> None:
        """Do nothing."""

    def writes_rejected(self, batches: Sequence[PendingBatch]) -> None:
        """Record the batches that must be sent again."""
        self.rejected += batches


def forward(leader: Leader) -> list[PendingBatch]:
    """Forward three batches, of which no two fit into one request."""
    batches = [PendingBatch() for _ in range(3)]
    for batch in batches:
        batch.payload = bytes(MAX_REQUEST_BYTES // 2 + 1)
    forwarding = Forwarding(cast("Replica", leader), cast("Transport", leader))
    forwarding.forward_writes("leader", batches)
    return batches


def test_large_batches_are_sent_in_order_in_separate_requests() -> None:
    leader = Leader(first_breaks=False)
    batches = forward(leader)
    assert leader.proposed == [[batch.payload] for batch in batches]
    assert not leader.rejected


def test_no_batch_overtakes_one_that_could_not_be_sent() -> None:
    """The later batch's higher number would make the earlier one look like a duplicate."""
    leader = Leader(first_breaks=True)
    batches = forward(leader)
    assert leader.rejected == batches
    assert not leader.proposed


def test_a_leader_that_reclaims_disk_space_rejects_forwarded_puts() -> None:
    """The follower retries them at each tick. Deletions are accepted."""
    proposed: list[Sequence[bytes]] = []
    responses: list[ForwardResponse] = []
    replica = SimpleNamespace(
        raft=SimpleNamespace(leader_id="leader", term=1),
        propose_for=lambda _sender, batches, _auth_version: proposed.append(batches),
    )
    is_behind = True
    forwarding = Forwarding(cast("Replica", replica), cast("Transport", None), lambda: is_behind)
    put = (encode_batch(1, 1, [encode_delete(b"k"), encode_put(b"k", b"v")]),)
    delete = (encode_batch(1, 2, [encode_delete(b"k")]),)
    for number, batches in enumerate((put, delete)):
        forwarding.on_request(ForwardRequest("other", number, batches), responses.append)
    assert [(each.request_id, each.error_code) for each in responses] == [(0, "overloaded")]
    is_behind = False
    forwarding.on_request(ForwardRequest("other", 2, put), responses.append)
    assert proposed == [delete, put]


def test_session_commands_are_not_delayed_by_puts_that_wait_for_space() -> None:
    """Sessions expire by the clock, which does not wait for the disk."""
    proposed: list[Sequence[bytes]] = []
    replica = SimpleNamespace(propose_for=lambda _sender, batches, _: proposed.append(batches))
    forwarding = Forwarding(cast("Replica", replica), cast("Transport", None), lambda: True)
    put = encode_put(b"k", b"v")
    commands: list[Command] = [KeepAlive(1, 2), CloseSession(1, 2), OpenSession(9, 2, 1)]
    for number, command in enumerate(commands):
        one_batch = (encode_batch(1, 1, [put, encode_command(command)]),)
        two_batches = encode_batch(1, 1, [put]), encode_batch(1, 2, [encode_command(command)])
        for batches in (one_batch, two_batches):
            forwarding.on_request(ForwardRequest("other", number, batches), _never)
            assert proposed.pop() == batches


def test_held_writes_are_rejected_if_the_leader_steps_down_meanwhile() -> None:
    leader, held, responses = World().elect("n1"), [], []
    forwarding = Forwarding(leader, None, schedule=lambda *arguments: held.append(arguments))
    batch = encode_batch(2, 1, [encode_put(b"a", b"v"), encode_put(b"b", b"v")])
    last_index = leader.raft.last_log_index
    forwarding.on_request(ForwardRequest("n2", 7, (batch,)), responses.append)
    ((member_id, writes, size_bytes, propose),) = held
    assert (member_id, writes, size_bytes) == ("n2", 2, len(batch))
    leader.raft.step_down()
    propose()
    assert [(each.request_id, each.error_code) for each in responses] == [(7, "not_leader")]
    assert leader.raft.last_log_index == last_index


def test_the_leader_rejects_a_write_that_was_authorized_before_a_change_of_permissions() -> None:
    world, responses = world_with_permissions(), []
    leader = world.replicas["n1"]
    outdated = leader.machine.access_version
    change_permissions(leader, outdated)
    world.run()
    forwarding, batches = Forwarding(leader, None), (encode_batch(2, 1, [encode_put(b"k", b"v")]),)
    forwarding.on_request(ForwardRequest("n2", 7, batches, outdated), responses.append)
    world.run()
    assert [each.error_code for each in responses] == [PermissionsChanged.code]
    assert leader.machine.get(b"k") is None
    forwarding.on_request(ForwardRequest("n2", 8, batches, leader.machine.access_version), _never)
    world.run()
    assert leader.machine.get(b"k") is not None


@pytest.mark.parametrize("lease", [False, True])
def test_only_a_forwarded_lease_read_relies_on_the_leaders_lease(*, lease: bool) -> None:
    """A linearizable read must not depend on clocks."""
    world, responses = World(), []
    forwarding = Forwarding(world.elect("n1"), None)
    request = ForwardRequest("n2", 1, read_index=True, lease=True)
    forwarding.on_request(request, lambda _: None)  # The leader takes a lease on demand.
    world.tick(10)
    world.cut = {"n1"}
    forwarding.on_request(ForwardRequest("n2", 2, read_index=True, lease=lease), responses.append)
    world.run()
    assert [each.error_code for each in responses] == ([""] if lease else [])


def follower_with_a_read() -> tuple[Forwarding, Mock]:
    """Return a follower that has sent its read 7 to "leader" as request 1, and its replica."""
    replica, transport = Mock(expected_sync_ms=0), Mock()
    transport.min_rtt_seconds.return_value = 0.001
    transport.forward.return_value.leader_id = "leader"
    forwarding = Forwarding(replica, transport)
    forwarding.forward_read("leader", 7, lease=False)
    return forwarding, replica


def test_a_rejected_read_is_not_confirmed() -> None:
    """The rejection's read index is 0, which even the most outdated node has applied."""
    forwarding, replica = follower_with_a_read()
    forwarding.on_response("leader", ForwardResponse(1, "not_leader"))
    replica.read_aborted.assert_called_once_with(7)
    replica.read_confirmed.assert_not_called()


def test_a_broken_stream_to_the_leader_makes_the_replica_send_its_requests_again() -> None:
    forwarding, replica = follower_with_a_read()
    forwarding.on_stream_broken("former leader")
    replica.connection_lost.assert_not_called()
    forwarding.on_stream_broken("leader")
    replica.connection_lost.assert_called_once_with()


def _never(response: ForwardResponse) -> None:
    raise AssertionError(response)

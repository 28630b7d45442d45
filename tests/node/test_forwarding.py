"""Forwarding writes to the leader, and the leader's handling of them."""

from __future__ import annotations

from types import SimpleNamespace
from typing import TYPE_CHECKING, cast

from anchor.fsm import (
    CloseSession,
    KeepAlive,
    OpenSession,
    encode_batch,
    encode_command,
    encode_delete,
    encode_put,
)
from anchor.node.requests.forwarding import MAX_REQUEST_BYTES, Forwarding
from anchor.replica.writes import Batch
from anchor.transport import ForwardRequest, ForwardResponse, TransportError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.fsm import Command
    from anchor.replica.replica import Replica
    from anchor.transport import Transport


class Leader:
    """A fake transport, stream and replica in one. Its first stream may be broken."""

    def __init__(self, *, first_breaks: bool) -> None:
        self.breaks = first_breaks
        self.asked: list[Sequence[bytes]] = []
        self.refused: list[Batch] = []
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
        self.asked.append(payloads)

    def close(self) -> None:
        """Do nothing."""

    def writes_rejected(self, batches: Sequence[Batch]) -> None:
        """Record the batches that must be sent again."""
        self.refused += batches


def forward(leader: Leader) -> list[Batch]:
    """Forward three batches, of which no two fit into one request."""
    batches = [Batch() for _ in range(3)]
    for batch in batches:
        batch.payload = bytes(MAX_REQUEST_BYTES // 2 + 1)
    forwarding = Forwarding(cast("Replica", leader), cast("Transport", leader))
    forwarding.forward_writes("leader", batches)
    return batches


def test_batches_that_are_too_much_for_one_request_get_several() -> None:
    leader = Leader(first_breaks=False)
    batches = forward(leader)
    assert leader.asked == [[batch.payload] for batch in batches]
    assert not leader.refused


def test_no_batch_overtakes_one_that_could_not_be_sent() -> None:
    """The later batch's higher number would make the earlier one look like a duplicate."""
    leader = Leader(first_breaks=True)
    batches = forward(leader)
    assert leader.refused == batches
    assert not leader.asked


def test_a_leader_that_tidies_its_disk_has_the_values_of_others_wait_too() -> None:
    """The follower retries them at each tick. Deletions are accepted."""
    proposed: list[Sequence[bytes]] = []
    answers: list[ForwardResponse] = []
    replica = SimpleNamespace(
        raft=SimpleNamespace(leader_id="leader", term=1),
        propose_for=lambda _sender, batches, _judged_by: proposed.append(batches),
    )
    is_behind = True
    forwarding = Forwarding(cast("Replica", replica), cast("Transport", None), lambda: is_behind)
    put = (encode_batch(1, 1, [encode_delete(b"k"), encode_put(b"k", b"v")]),)
    delete = (encode_batch(1, 2, [encode_delete(b"k")]),)
    for number, batches in enumerate((put, delete)):
        forwarding.on_request(ForwardRequest("other", number, batches), answers.append)
    assert [(each.request_id, each.error_code) for each in answers] == [(0, "overloaded")]
    is_behind = False
    forwarding.on_request(ForwardRequest("other", 2, put), answers.append)
    assert proposed == [delete, put]


def test_no_session_ends_because_its_keepalive_came_with_values_that_wait() -> None:
    """Sessions expire by the clock, which does not wait for the disk."""
    proposed: list[Sequence[bytes]] = []
    replica = SimpleNamespace(propose_for=lambda _sender, batches, _: proposed.append(batches))
    forwarding = Forwarding(cast("Replica", replica), cast("Transport", None), lambda: True)
    put = encode_put(b"k", b"v")
    commands: list[Command] = [KeepAlive(1, 2), CloseSession(1, 2), OpenSession(9, 2, 1)]
    for number, command in enumerate(commands):
        together = (encode_batch(1, 1, [put, encode_command(command)]),)
        apart = encode_batch(1, 1, [put]), encode_batch(1, 2, [encode_command(command)])
        for batches in (together, apart):
            forwarding.on_request(ForwardRequest("other", number, batches), _never)
            assert proposed.pop() == batches


def _never(response: ForwardResponse) -> None:
    raise AssertionError(response)

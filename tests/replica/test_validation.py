"""An invalid write never enters the log, and fails alone."""

from __future__ import annotations

from functools import reduce

import pytest

from anchor.fsm import (
    BumpRevision,
    OpenSession,
    Put,
    Result,
    SetAccess,
    Transaction,
    encode_command,
    encode_put,
)
from anchor.fsm.encoding import batches
from anchor.replica.errors import InvalidWrite
from anchor.replica.writes import WriteQueue
from tests.support.node.replicas import Client, converged, elected, put

VALID = encode_put(b"k", b"v")
NESTED = reduce(lambda inner, _: Transaction((), (inner,)), range(60), Transaction())
INVALID = {
    "large": (encode_command(SetAccess(0, ((b"user/a", bytes(4 << 20)),))), b""),
    "nested": (encode_command(NESTED), b""),
    "key twice": (encode_command(Transaction((), (Put(b"k", b"v"),) * 2)), b""),
    "session": (encode_command(OpenSession(1000, 1, 10, client="c" * 70_000)), b""),
    "bump": (encode_command(BumpRevision(5)), b""),
    "truncated": (VALID[:-1], b""),
    "empty": (b"", b""),
    "author": (VALID, b"\x10\0\0\0" + bytes(4096)),
}


@pytest.mark.parametrize("via", ["n1", "n2"], ids=["leader", "follower"])
@pytest.mark.parametrize("name", INVALID)
def test_invalid_command_fails_alone(name: str, via: str) -> None:
    world, _ = elected("n1")
    replica, client, (command, author) = world.replicas[via], Client(), INVALID[name]
    before = put(replica, b"before")
    replica.write(command, None, client, author)
    after = put(replica, b"after")
    world.run()
    assert isinstance(client.error, InvalidWrite)
    assert [*map(type, before.outcomes + after.outcomes)] == [Result, Result]
    assert not replica.writes
    assert converged(world)


def test_batch_of_one_request_fails_whole_and_takes_no_round() -> None:
    queue, client = WriteQueue(7, max_rounds=1), Client()
    queue.add_batch([VALID, VALID[:-1]], client)
    assert queue.take_due("leader") == []
    assert isinstance(client.error, InvalidWrite)
    queue.add(VALID, b"k", Client())
    assert len(queue.take_due("leader")) == 1


def test_command_that_fits_only_without_the_fields_of_its_batch_fails(monkeypatch) -> None:
    monkeypatch.setattr(batches, "MAX_BATCH_BYTES", len(batches.encode_batch(0, 0, [VALID])))
    queue, client = WriteQueue(7), Client()
    queue.add(VALID, b"k", client)
    assert queue.take_due("leader") == []
    assert isinstance(client.error, InvalidWrite)

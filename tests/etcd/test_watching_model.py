"""Random watches, checked against a model of the events that each must receive."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

import gevent
import pytest

from anchor.etcd.context import ServiceContext
from anchor.etcd.watch import fragments
from anchor.etcd.watch import service as under_test
from anchor.etcd.watch.service import WatchService
from anchor.node.watch import fan_out, unsynced
from tests.etcd.memory import MemoryNode
from tests.etcd.watching import WatchClient, events_of, watching

if TYPE_CHECKING:
    from anchor.etcd import etcd_pb2 as pb

KEYS = [b"a", b"a/1", b"a/2", b"a/20", b"a0", b"b", b"b\xff"]
RANGES = [
    (b"a", b""), (b"a/2", b""), (b"a/", b"a0"), (b"a/1", b"b"), (b"a/2", b"\0"), (b"\0", b"\0"),
]  # fmt: skip

Told = tuple[int, bytes, "bytes | None"]


class Expected:
    """The events that one watch must receive, in order and exactly once."""

    def __init__(self, key: bytes, range_end: bytes, start: int, filters: list[int]) -> None:
        self.key, self.range_end = key, range_end
        self.start = start
        self.filters = filters
        self.told: list[Told] = []

    def wants(self, event: Told) -> bool:
        revision, key, value = event
        if revision < self.start or (1 if value is None else 0) in self.filters:
            return False
        if not self.range_end:
            return key == self.key
        return key >= self.key and (self.range_end == b"\0" or key < self.range_end)

    def check(self, happened: list[Told], up_to: int | None = None) -> None:
        """Check that it received a prefix of whole revisions, complete up to ``up_to`` if given."""
        wanted = [event for event in happened if self.wants(event)]
        assert self.told == wanted[: len(self.told)]
        left = wanted[len(self.told) :]
        if left and self.told:
            assert left[0][0] > self.told[-1][0]
        assert up_to is None or not left or left[0][0] > up_to

    def is_done(self, happened: list[Told]) -> bool:
        """Return whether it has received all its events."""
        return len(self.told) == sum(map(self.wants, happened))


class Follower:
    """A watch stream and the model of each of its watches."""

    def __init__(self, client: WatchClient, node: MemoryNode) -> None:
        self.client = client
        self._node = node
        self.asked: list[Expected] = []
        self.watches: dict[int, Expected] = {}

    def create(self, chance: random.Random) -> None:
        key, range_end = chance.choice(RANGES)
        now = self._node.revision
        start = chance.choice([0, 0, chance.randint(1, now), now + chance.randint(1, 5)])
        filters = chance.choice([[], [], [0], [1]])
        self.asked.append(Expected(key, range_end, start, filters))
        self.client.create(key, range_end, start_revision=start, filters=filters)

    def hear(self) -> pb.WatchResponse:
        """Read one response and check it."""
        answer = self.client.read()
        if answer.created:
            expected = self.asked.pop(0)
            expected.start = expected.start or answer.header.revision + 1
            assert answer.watch_id not in self.watches
            self.watches[answer.watch_id] = expected
        elif answer.canceled:
            expected = self.watches.pop(answer.watch_id)
            expected.check(self._node.happened)
            if answer.compact_revision:
                self._check_compacted(expected, answer.compact_revision)
        elif answer.events:
            expected = self.watches[answer.watch_id]
            expected.told += events_of(answer)
            expected.check(self._node.happened)
        else:
            for expected in self.watches.values():
                expected.check(self._node.happened, up_to=answer.header.revision)
        return answer

    def _check_compacted(self, expected: Expected, oldest: int) -> None:
        """Check that the watch really needed a compacted revision."""
        next_revision = expected.told[-1][0] + 1 if expected.told else expected.start
        assert next_revision < oldest <= max(self._node.compacted, next_revision + 1)


@pytest.mark.parametrize("seed", range(20))
def test_each_watch_is_told_exactly_what_it_should_be(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Under random creations, cancellations, compactions and slow reads."""
    chance = random.Random(seed)
    monkeypatch.setattr(under_test, "MAX_UNSENT_BYTES", chance.choice([1, 200, 64 << 10]))
    monkeypatch.setattr(fan_out, "CATCH_UP_BYTES", chance.choice([1, 64 << 10]))
    monkeypatch.setattr(fragments, "RESPONSE_BYTES", chance.choice([1, 32 << 10]))
    monkeypatch.setattr(unsynced, "MAX_CACHE_BYTES", chance.choice([1, 16 << 20]))
    node = MemoryNode()
    node.machine.recent._max_changes = chance.choice([3, 8192])
    call = WatchService(ServiceContext(node, 1.0))
    with watching(call, holds=1) as one, watching(call, holds=3) as other, watching(call) as third:
        followers = [Follower(client, node) for client in (one, other, third)]
        for _ in range(400):
            _step(chance, node, chance.choice(followers))
            if chance.random() < 0.5:
                gevent.sleep(0)
        for follower in followers:
            _finish(node, follower)


def _step(chance: random.Random, node: MemoryNode, follower: Follower) -> None:
    dice = chance.random()
    if dice < 0.45:
        node.put_together(*dict.fromkeys(_some(chance), b"%d" % node.revision).items())
    elif dice < 0.55:
        node.delete(chance.choice(KEYS))
    elif dice < 0.62:
        follower.create(chance)
    elif dice < 0.65 and follower.watches:
        follower.client.cancel(chance.choice(list(follower.watches)))
    elif dice < 0.67:
        node.compact(chance.randint(1, node.revision))
    elif dice < 0.70:
        follower.client.ask_progress()
    elif follower.client.has_news:
        follower.hear()


def _some(chance: random.Random) -> list[bytes]:
    return chance.sample(KEYS, chance.choice([1, 1, 3]))


def _finish(node: MemoryNode, follower: Follower) -> None:
    """Read all outstanding events, then cancel every watch and check for extra events."""
    while follower.asked or not all(
        each.is_done(node.happened) for each in follower.watches.values()
    ):
        follower.hear()
    for number in follower.watches:
        follower.client.cancel(number)
    while follower.watches:
        follower.hear()

"""Random watches, checked against a model of the events that each must receive."""

from __future__ import annotations

import random

import gevent
import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.context import ServiceContext
from anchor.etcd.services import watch as under_test
from anchor.etcd.services import watch_events
from anchor.etcd.services.watch import WatchService
from anchor.node.watch import fan_out, unsynced
from tests.etcd.services.watch.memory_node import MemoryNode, running_memory_node
from tests.support.etcd.watch_client import WatchClient, events_of, open_watch_stream
from tests.support.plugins.seeds import FIRST_SEED

pytestmark = pytest.mark.system

KEYS = [b"a", b"a/1", b"a/2", b"a/20", b"a0", b"b", b"b\xff"]
RANGES = [
    (b"a", b""), (b"a/2", b""), (b"a/", b"a0"), (b"a/1", b"b"), (b"a/2", b"\0"), (b"\0", b"\0"),
]  # fmt: skip

ChangeEvent = tuple[int, bytes, "bytes | None"]


@pytest.fixture
def node():
    with running_memory_node() as running:
        yield running


class Expected:
    """The events that one watch must receive, in order and exactly once."""

    def __init__(self, key: bytes, range_end: bytes, start: int, filters: list[int]) -> None:
        self.key, self.range_end = key, range_end
        self.start = start
        self.filters = filters
        self.received: list[ChangeEvent] = []

    def wants(self, event: ChangeEvent) -> bool:
        revision, key, value = event
        if revision < self.start or (1 if value is None else 0) in self.filters:
            return False
        if not self.range_end:
            return key == self.key
        return key >= self.key and (self.range_end == b"\0" or key < self.range_end)

    def check(self, changes: list[ChangeEvent], up_to: int | None = None) -> None:
        """Check that it received a prefix of whole revisions, complete up to ``up_to`` if given."""
        wanted = [event for event in changes if self.wants(event)]
        assert self.received == wanted[: len(self.received)]
        missing = wanted[len(self.received) :]
        if missing and self.received:
            assert missing[0][0] > self.received[-1][0]
        assert up_to is None or not missing or missing[0][0] > up_to

    def is_done(self, changes: list[ChangeEvent]) -> bool:
        """Return whether it has received all its events."""
        return len(self.received) == sum(map(self.wants, changes))


class CheckedStream:
    """A watch stream and the model of each of its watches."""

    def __init__(self, client: WatchClient, node: MemoryNode) -> None:
        self.client = client
        self._node = node
        self.pending: list[Expected] = []
        self.watches: dict[int, Expected] = {}

    def create(self, rng: random.Random) -> None:
        key, range_end = rng.choice(RANGES)
        now = self._node.state.revision
        start = rng.choice([0, 0, rng.randint(1, now), now + rng.randint(1, 5)])
        filters = rng.choice([[], [], [0], [1]])
        self.pending.append(Expected(key, range_end, start, filters))
        self.client.create(key, range_end, start_revision=start, filters=filters)

    def read_and_check(self) -> pb.WatchResponse:
        """Read one response and check it."""
        response = self.client.read()
        if response.created:
            expected = self.pending.pop(0)
            expected.start = expected.start or response.header.revision + 1
            assert response.watch_id not in self.watches
            self.watches[response.watch_id] = expected
        elif response.canceled:
            expected = self.watches.pop(response.watch_id)
            expected.check(self._node.changes)
            if response.compact_revision:
                self._check_compacted(expected, response.compact_revision)
        elif response.events:
            expected = self.watches[response.watch_id]
            expected.received += events_of(response)
            expected.check(self._node.changes)
        else:
            for expected in self.watches.values():
                expected.check(self._node.changes, up_to=response.header.revision)
                assert response.header.revision >= expected.start - 1
                assert all(each[0] <= response.header.revision for each in expected.received[-1:])
        return response

    def _check_compacted(self, expected: Expected, oldest: int) -> None:
        """Check that the watch really needed a compacted revision."""
        next_revision = expected.received[-1][0] + 1 if expected.received else expected.start
        assert next_revision < oldest <= max(self._node.state.compacted, next_revision + 1)


@pytest.mark.parametrize("seed", range(20))
def test_each_watch_receives_exactly_its_events(
    node: MemoryNode, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Under random creations, cancellations, compactions and slow reads."""
    rng = random.Random(FIRST_SEED + seed)
    monkeypatch.setattr(under_test, "MAX_UNSENT_BYTES", rng.choice([1, 200, 64 << 10]))
    monkeypatch.setattr(fan_out, "CATCH_UP_BYTES", rng.choice([1, 64 << 10]))
    monkeypatch.setattr(watch_events, "RESPONSE_BYTES", rng.choice([1, 32 << 10]))
    monkeypatch.setattr(unsynced, "MAX_CACHE_BYTES", rng.choice([1, 16 << 20]))
    monkeypatch.setattr(fan_out, "SENDING_SECONDS", rng.choice([-1.0, 0.002]))
    node.machine.recent._max_changes = rng.choice([3, 8192])
    service = WatchService(ServiceContext(node, 1.0))
    with (
        open_watch_stream(service, capacity=1) as one,
        open_watch_stream(service, capacity=3, sends_directly=True) as other,
        open_watch_stream(service, sends_directly=seed % 2 == 0) as third,
    ):
        streams = [CheckedStream(client, node) for client in (one, other, third)]
        for _ in range(400):
            _step(rng, node, rng.choice(streams))
            if rng.random() < 0.5:
                gevent.sleep(0)
        for stream in streams:
            _finish(node, stream)


def _step(rng: random.Random, node: MemoryNode, stream: CheckedStream) -> None:
    dice = rng.random()
    if dice < 0.45:
        node.put_in_txn(*dict.fromkeys(_random_keys(rng), b"%d" % node.state.revision).items())
    elif dice < 0.55:
        node.delete(rng.choice(KEYS))
    elif dice < 0.62:
        stream.create(rng)
    elif dice < 0.65 and stream.watches:
        stream.client.cancel(rng.choice(list(stream.watches)))
    elif dice < 0.67:
        node.compact(rng.randint(1, node.state.revision))
    elif dice < 0.75:
        stream.client.request_progress()
    elif stream.client.has_response:
        stream.read_and_check()


def _random_keys(rng: random.Random) -> list[bytes]:
    return rng.sample(KEYS, rng.choice([1, 1, 3]))


def _finish(node: MemoryNode, stream: CheckedStream) -> None:
    """Read all outstanding events, then cancel every watch and check for extra events."""
    while stream.pending or not all(each.is_done(node.changes) for each in stream.watches.values()):
        stream.read_and_check()
    for number in stream.watches:
        stream.client.cancel(number)
    while stream.watches:
        stream.read_and_check()

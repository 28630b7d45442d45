"""Real Raft cores on simulated slow links: the append outbox must not affect correctness."""

from __future__ import annotations

import random

import pytest

from anchor.raft.messages import AppendEntries, AppendEntriesResponse, Message
from anchor.transport.options import TransportOptions
from anchor.transport.outgoing.append_outbox import AppendOutbox, out_of_band_heartbeat
from tests.support.node.replicas import World, put
from tests.support.plugins.seeds import FIRST_SEED

pytestmark = pytest.mark.system

BREAK_PROBABILITY = 0.02  # per stream and tick
OUT_OF_BAND_PROBABILITY = 0.5  # per heartbeat
DELIVERY_PROBABILITY = 0.15  # per stream and tick


class Stream:
    """The AppendEntries stream from one member to another."""

    def __init__(self) -> None:
        self.outbox = AppendOutbox(TransportOptions())
        self.last_response: AppendEntriesResponse | None = None
        self.sent: set[tuple[int, int, int]] = set()  # term, epoch and index of each entry


class SlowWorld(World):
    """Streams deliver a small chunk at random times, in order; heartbeats may bypass them."""

    def __init__(self, seed: int) -> None:
        super().__init__()
        self.rng = random.Random(seed)
        self.streams: dict[tuple[str, str], Stream] = {}
        self.out_of_band_count = self.breaks = 0

    def _deliver(self) -> bool:
        delivered = bool(self.wire)
        while self.wire:
            message = self.wire.popleft()
            if isinstance(message, AppendEntries):
                self._enqueue(message)
                continue
            if isinstance(message, AppendEntriesResponse):
                stream = self.streams.get((message.recipient, message.sender))
                if stream is None:
                    continue  # its stream has broken
                stream.last_response = message
            self._arrive(message)
        return delivered

    def _enqueue(self, message: AppendEntries) -> None:
        """Queue an append, and sometimes also deliver a heartbeat out of band."""
        stream = self.streams.setdefault((message.sender, message.recipient), Stream())
        stream.outbox.append(message)
        if not message.entries and self.rng.random() < OUT_OF_BAND_PROBABILITY:
            heartbeat = out_of_band_heartbeat(message, stream.last_response)
            if heartbeat is not None:
                self.out_of_band_count += 1
                self._arrive(heartbeat)

    def _arrive(self, message: Message) -> None:
        self.replicas[message.recipient].receive(message)

    def tick(self, ticks: int = 1) -> None:
        """Advance time, and randomly break streams or deliver from them."""
        for _ in range(ticks):
            for endpoints, stream in list(self.streams.items()):
                if self.rng.random() < BREAK_PROBABILITY:
                    self.breaks += 1
                    del self.streams[endpoints]
                    self.replicas[endpoints[0]].raft.disconnected(endpoints[1])
                elif self.rng.random() < DELIVERY_PROBABILITY:
                    self._deliver_chunk(stream)
            super().tick()

    def _deliver_chunk(self, stream: Stream) -> None:
        """Deliver a chunk of random size, and check that no entry repeats within an epoch."""
        stream.outbox._sizer.size_bytes = self.rng.randrange(50, 500)
        message = stream.outbox.pop()
        if message is not None:
            sent = {(message.term, message.epoch, entry.index) for entry in message.entries}
            assert not sent & stream.sent
            stream.sent |= sent
            self._arrive(message)


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + 20))
def test_logs_converge_despite_split_merged_and_lost_appends(seed: int) -> None:
    world = SlowWorld(seed)
    world.tick(200)
    clients = []
    for number in range(100):
        key = b"%d" % world.rng.randrange(20)
        value = b"%d" % number + bytes(200)
        clients.append(put(world.rng.choice([*world.replicas.values()]), key, value))
        world.tick(world.rng.randrange(4))
    world.tick(2000)
    assert all(client.outcomes for client in clients)
    records = [store.records for store in world.stores.values()]
    assert records[0]
    assert records[0] == records[1] == records[2]
    assert world.out_of_band_count
    assert world.breaks

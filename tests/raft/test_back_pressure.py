"""The caller can pause applying and limit acknowledgements while its storage is behind."""

from __future__ import annotations

from dataclasses import replace

from anchor.raft import AppendEntries, Entry, EntryKind, HardState
from anchor.raft.log import Log
from anchor.raft.replication import MAX_READ_BYTES
from tests.support.raft.harness import Cluster
from tests.support.raft.server import OPTIONS
from tests.support.storage.memory_log import MemoryLog


def test_a_member_acknowledges_nothing_new_while_it_is_limited() -> None:
    """The limit stays where it was first set, and a heartbeat reports the rest afterwards."""
    cluster = Cluster()
    leader, follower = cluster.elect("n1").raft, cluster["n2"].raft
    limit = cluster.commit(b"before")
    for _ in range(2):
        follower.log.limit_acknowledgements(is_limited=True)
        index = cluster.commit(b"meanwhile")
        assert (follower.last_log_index, leader.progress["n2"].match_index) == (index, limit)
    follower.log.limit_acknowledgements(is_limited=False)
    cluster.run(leader.options.heartbeat_ticks)
    assert leader.progress["n2"].match_index == leader.last_log_index > limit


def test_one_ready_reads_little_from_the_storage() -> None:
    """A member that catches up still receives everything."""
    options = replace(
        OPTIONS, max_log_cache_bytes=0, max_inflight_appends=64, max_inflight_bytes=1 << 30
    )
    cluster = Cluster(options=options)
    leader = cluster.elect("n1").raft
    cluster.isolate("n3")
    leader.disconnected("n3")
    for _ in range(8):
        cluster.commit(bytes(MAX_READ_BYTES))
    progress = leader.progress["n3"]
    progress.become_replicate()
    leader.tick(options.heartbeat_ticks)
    counts = []
    while leader.has_ready():
        appends = [each for each in leader.ready().messages if isinstance(each, AppendEntries)]
        counts.append(sum(len(each.entries) for each in appends))
    assert counts == [1] * 8
    assert progress.next_index == leader.last_log_index + 1


def test_entries_that_wait_to_be_applied_leave_the_cache() -> None:
    """They are read from the storage when applying resumes."""
    storage = MemoryLog()
    log = Log(storage, 0, max_cache_bytes=300)
    entries = [Entry(index, 1, EntryKind.COMMAND, bytes(100)) for index in range(1, 11)]
    log.is_apply_paused = True
    log.append(entries)
    storage.append(log.take_unwritten(), HardState(1))
    log.begin_write(1)
    log.persisted(1)
    log.commit_to(10)
    assert not log.has_pending_entries
    assert not log.take_committed(1 << 20)
    log.is_apply_paused = False
    from_storage, from_cache = log.take_committed(1 << 20), log.take_committed(1 << 20)
    assert [*from_storage, *from_cache] == entries
    assert len(from_cache) <= 2


def test_evicted_entries_are_read_from_the_storage() -> None:
    storage = MemoryLog()
    log = Log(storage, 0, max_cache_bytes=1 << 20)
    entries = [Entry(index, 1, EntryKind.COMMAND, bytes(100)) for index in range(1, 4)]
    log.append(entries)
    storage.append(log.take_unwritten(), HardState(1))
    log.evict(2)
    log.evict(1)
    assert (log.entries(3, 1 << 20), log.read_bytes) == (entries[2:], 0)
    assert log.entries(1, 1 << 20) == entries[:2]
    assert log.read_bytes

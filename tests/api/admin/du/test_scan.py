"""The scan on a real database: against a simple model, and its resources."""

import contextvars
import os
import random
import tracemalloc
from collections import defaultdict
from types import SimpleNamespace

import gevent
import pytest

from anchor.event_loop.request_trace import current_requester
from anchor.fsm import KEY_PREFIX, StateMachine
from anchor.fsm.encoding.records import FORMAT_WITH_REVISIONS, pack_header_with_revisions
from anchor.node.consistency import Consistency
from anchor.node.reads.usage import MAX_SCANS, Child, UsageMeter, UsageQuery
from anchor.node.work_loop import ReadGuard
from anchor.replica.errors import RequestTimeout
from anchor.security.permissions import contains_key, intersect_ranges, prefix_range
from anchor.storage import DataDirectory
from anchor.storage.file_usage import measure_files
from tests.support.scale import scaled

HEADER = pack_header_with_revisions(FORMAT_WITH_REVISIONS, 1, 1, 1, 1, 1)
MANY = {b"%06d/x" % number: b"" for number in range(20_000)}


@pytest.fixture
def directory(tmp_path):
    opened = DataDirectory.open(tmp_path / "node", "node1")
    yield opened
    opened.close()


def store(directory, values):
    directory.state.write({KEY_PREFIX + key: HEADER + value for key, value in values.items()})


def measurer(directory):
    deps = SimpleNamespace(directory=directory, machine=StateMachine(directory.state))
    loop = SimpleNamespace(check_serving=lambda: None, read_guard=ReadGuard(pytest.fail))
    meter = UsageMeter(loop, deps, None, lambda *_: None)

    def measure(prefix=b"", separator=b"/", limit=5, key_ranges=None):
        key_ranges = (prefix_range(prefix),) if key_ranges is None else key_ranges
        query = UsageQuery(prefix, separator, limit, key_ranges, with_storage=False)
        return meter.measure(query, Consistency.STALE, 1)

    return measure


def expected_children(sizes, prefix, separator):
    groups = defaultdict(list)
    for key, size in sizes.items():
        head, found, _ = key[len(prefix) + 1 :].partition(separator)
        groups[key[: len(prefix) + 1] + head + found, bool(found)].append(size)
    children = [Child(*name, len(group), sum(group)) for name, group in groups.items()]
    return sorted(children, key=lambda child: (-child.size_bytes, child.name))


def test_random_queries_agree_with_a_model(directory):
    seed = random.randrange(1 << 32)
    print("seed", seed)
    rng = random.Random(seed)

    def word(shortest, longest):
        return bytes(rng.choices(b"a/:\0\xff", k=rng.randint(shortest, longest)))

    values = {word(1, 6): bytes(rng.randrange(4)) for _ in range(400)}
    store(directory, values)
    measure = measurer(directory)
    for _ in range(scaled(200)):
        prefix, separator, limit = word(0, 2), word(1, 2), rng.choice((1, 3, 1000))
        readable = [prefix_range(word(0, 3)) for _ in range(rng.randrange(8))]
        ranges = intersect_ranges(readable, (prefix_range(prefix),))
        sizes = {key: len(key + values[key]) for key in values if contains_key(ranges, key)}
        children = expected_children(sizes, prefix, separator)
        usage = measure(prefix, separator, limit, ranges)
        assert usage.children == children[:limit]
        assert (usage.key_count, usage.size_bytes) == (len(sizes), sum(sizes.values()))
        assert usage.child_count == len(children)
        largest = sorted(sizes, key=lambda key: (-sizes[key], key))[:limit]
        assert usage.largest_keys == [Child(key, False, 1, sizes[key]) for key in largest]


@pytest.mark.system
def test_memory_does_not_grow_with_the_number_of_sub_prefixes(directory):
    store(directory, MANY)
    measure = measurer(directory)
    measure(b"0000")
    tracemalloc.start()
    try:
        assert measure().child_count == len(MANY)
        assert tracemalloc.get_traced_memory()[1] < 10 * len(MANY)
    finally:
        tracemalloc.stop()


def test_scans_take_turns_and_do_not_see_the_writes_that_run_meanwhile(directory):
    store(directory, MANY)
    measure = measurer(directory)
    scans = [gevent.spawn(measure) for _ in range(MAX_SCANS + 1)]
    gevent.sleep(0)
    assert len(directory.state.views) == MAX_SCANS
    store(directory, {b"z": b""})
    assert [scan.get().key_count for scan in scans] == [len(MANY)] * MAX_SCANS + [len(MANY) + 1]


def test_a_scan_ends_when_its_client_leaves(directory):
    store(directory, MANY)
    measure, context = measurer(directory), contextvars.copy_context()
    requester = SimpleNamespace(has_cancelled=lambda **_: bool(directory.state.views))
    context.run(current_requester.set, requester)
    for _ in range(MAX_SCANS + 1):
        with pytest.raises(RequestTimeout, match="closed its connection"):
            context.run(measure)
    assert not directory.state.views


def test_a_file_that_a_snapshot_shares_counts_once(tmp_path):
    files = {"state/1/a.sst": 1, "raft.db/log": 2, "snapshots/1/b.sst": 3, "ballast": 4}
    for name, size in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(os.urandom(size << 16))
    os.link(tmp_path / "state/1/a.sst", tmp_path / "snapshots/1/a.sst")
    assert measure_files(tmp_path) == tuple(512 * (tmp_path / n).stat().st_blocks for n in files)

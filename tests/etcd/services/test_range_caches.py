"""Cached ranges and indexed lock queues agree with a model, and save the reads that they should."""

import random
import tracemalloc
from contextlib import closing

import gevent
import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.context import ServiceContext
from anchor.etcd.errors import EtcdError
from anchor.etcd.responses import large, previous_values
from anchor.etcd.services import range_caches
from anchor.etcd.services.lock_waiters import Queues
from anchor.event_loop.yielding import Yielder
from anchor.fsm import reads
from anchor.fsm.apply import expiry
from anchor.fsm.encoding.session_records import AttachedKeys
from anchor.node.reads import caches as range_cache
from anchor.node.reads import context, creation_order, snapshot
from anchor.node.reads.context import SPARE_BYTES, ReadContext
from tests.etcd.services.value_reads import record_value_reads
from tests.support.etcd.nodes import TIMEOUT_SECONDS, BufferingService
from tests.support.etcd.services import delete, put
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.waiting import run_until

CREATE, ASCEND, DESCEND = pb.RangeRequest.CREATE, pb.RangeRequest.ASCEND, pb.RangeRequest.DESCEND
WHOLE = {"key": b"c/", "range_end": b"c0"}
KEYS = [b"c/%d/%02d" % divmod(number, 50) for number in range(150)]


@pytest.fixture
def service(node):
    service = BufferingService(node)
    service.delete_range(pb.DeleteRangeRequest(**WHOLE))
    node.replica.machine.listeners.clear()
    node.scanner.caches.close()
    return service


@pytest.fixture
def values_read(monkeypatch):
    return record_value_reads(monkeypatch, b"kc/")


def fill(service, count, value=b""):
    for first in range(0, count, 125):
        puts = [put(b"c/%04d" % (first + each), value) for each in range(125)]
        service.txn(pb.TxnRequest(success=puts))


class Model:
    """Writes at random, and keeps the keys at each revision."""

    def __init__(self, service, rng):
        self.service, self.rng, self.state, self.states = service, rng, {}, {}
        self.lease = service.lease_grant(pb.LeaseGrantRequest(TTL=600)).ID
        self.write(100)

    def write(self, count):
        rng, operations = self.rng, []
        for key in rng.sample(KEYS, count):
            operations.append(put(key, rng.randbytes(rng.choice((0, 9, 300)))))
            operations[-1].request_put.lease = rng.choice((0, 0, self.lease))
            operations[-1] = delete(key) if rng.random() < 0.35 else operations[-1]
        revision = self.service.txn(pb.TxnRequest(success=operations)).header.revision
        for each in operations:
            written = each.request_put
            old = self.state.pop(written.key or each.request_delete_range.key, pb.KeyValue())
            if written.key:
                self.state[written.key] = pb.KeyValue(
                    key=written.key,
                    value=written.value,
                    lease=written.lease,
                    create_revision=old.create_revision or revision,
                    mod_revision=revision,
                    version=old.version + 1,
                )
        self.states[revision] = dict(self.state)

    def revoke(self):
        response = self.service.lease_revoke(pb.LeaseRevokeRequest(ID=self.lease))
        self.replace_lease(response.header.revision)

    def expire(self, node):
        node.replica.clock._now_ms += 700_000
        self.service.delete_range(pb.DeleteRangeRequest(key=b"absent"))  # It logs the time.
        leases = pb.LeaseLeasesRequest()
        run_until(lambda: not self.service.lease_leases(leases).leases, TIMEOUT_SECONDS)
        self.replace_lease(node.state.revision)

    def replace_lease(self, revision):
        self.state = {key: each for key, each in self.state.items() if not each.lease}
        self.states[revision] = dict(self.state)
        self.lease = self.service.lease_grant(pb.LeaseGrantRequest(TTL=600)).ID

    def check(self, request):
        request.revision = self.rng.choice((0, self.rng.choice(list(self.states)[-6:])))
        newest, response = max(self.states), self.service.range(request)
        assert response.header.revision >= newest
        state = self.states[request.revision or response.header.revision]
        end = b"d" if request.range_end == b"\0" else request.range_end
        within = [state[key] for key in sorted(state) if request.key <= key < end]
        lowest, highest = request.min_create_revision, request.max_create_revision or 2**63
        found = [each for each in within if lowest <= each.create_revision <= highest]
        if request.sort_target == CREATE:
            found.sort(key=lambda each: each.create_revision, reverse=request.sort_order == DESCEND)
        page = found[: request.limit or None]
        expected = pb.RangeResponse(kvs=page, count=len(within), more=len(page) < len(found))
        for each in expected.kvs if request.keys_only else ():
            each.value = b""
        response.ClearField("header")
        assert response == expected, request

    def check_list(self):
        rng = self.rng
        start, end = sorted(rng.sample([b"c/", b"c0", *KEYS], 2))
        self.check(
            pb.RangeRequest(
                key=start,
                range_end=rng.choice((end, b"\0")),
                limit=rng.choice((0, 0, 1, 7, 40)),
                keys_only=rng.random() < 0.3,
            )
        )


@pytest.mark.system
@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + 2))
def test_cached_ranges_and_queues_agree_with_a_model(node, service, monkeypatch, seed):
    monkeypatch.setattr(reads, "BATCH_BYTES", 3000)
    monkeypatch.setattr(reads, "MIN_SCAN_KEYS", 3)
    monkeypatch.setattr(range_caches, "MIN_CACHED_KEYS", 2)
    monkeypatch.setattr(range_cache, "MAX_JOINED_KEYS", 8)
    monkeypatch.setattr(range_caches, "MIN_INDEXED_KEYS", 2)
    monkeypatch.setattr(creation_order, "MAX_DELETED_KEYS", 3)
    monkeypatch.setattr(expiry, "MAX_DELETED_AT_ONCE", AttachedKeys(8, 1 << 20))
    if seed % 2:
        monkeypatch.setattr(reads, "MAX_RANGE_KEYS", 12)
        monkeypatch.setattr(large, "INLINE_BYTES", 500)
        monkeypatch.setattr(previous_values, "INLINE_BYTES", 500)
        monkeypatch.setattr(context, "MAX_CACHED_BYTES", 2000)
        monkeypatch.setattr(snapshot, "MAX_UNDONE_REVISIONS", 1)
        monkeypatch.setattr(range_cache, "MAX_CHANGED_BYTES", 4000)
        monkeypatch.setattr(SPARE_BYTES, "limit", 30_000)
    rng = random.Random(seed)
    model = Model(service, rng)
    for _ in range(60):
        rng.choices((lambda: model.write(rng.randint(1, 5)), model.revoke), (15, 1))[0]()
        if rng.random() < 0.1:
            node.scanner.caches.discard_unused()
        for _ in range(3):
            model.check_list()
            prefix, revisions = rng.choice((b"c/", b"c/1/")), list(model.states)
            model.check(
                pb.RangeRequest(
                    key=prefix,
                    range_end=prefix[:-1] + b"0",
                    limit=rng.choice((1, 1, 3, 6)),
                    sort_target=CREATE,
                    sort_order=rng.choice((ASCEND, DESCEND)),
                    min_create_revision=rng.choice((0, 0, rng.choice(revisions))),
                    max_create_revision=rng.choice((0, rng.choice(revisions))),
                )
            )


def reload_state(node):
    """Do to the state machine what the installation of a snapshot does."""
    node.replica.machine.flush()
    node.replica.machine.load(node._deps.directory.state)


@pytest.mark.system
@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + 2))
def test_lists_agree_with_a_model_whatever_happens_while_they_yield(
    node, service, monkeypatch, seed
):
    monkeypatch.setattr(reads, "BATCH_BYTES", 5000)
    monkeypatch.setattr(reads, "MAX_RANGE_KEYS", 12)
    monkeypatch.setattr(range_cache, "MAX_JOINED_KEYS", 12)
    monkeypatch.setattr(range_caches, "MIN_CACHED_KEYS", 2)
    monkeypatch.setattr(range_caches, "MAX_STALE_KEYS", 4)
    monkeypatch.setattr(large, "INLINE_BYTES", 500)
    monkeypatch.setattr(previous_values, "INLINE_BYTES", 500)
    monkeypatch.setattr(context, "MAX_CACHED_BYTES", 2000)
    if seed % 2:
        monkeypatch.setattr(range_caches, "MAX_REFRESHED_BYTES", 1000)
        monkeypatch.setattr(expiry, "MAX_DELETED_AT_ONCE", AttachedKeys(8, 1 << 20))
        monkeypatch.setattr(SPARE_BYTES, "limit", 15_000)
    rng, lister = random.Random(seed), gevent.getcurrent()
    model = Model(service, rng)
    weights = {
        lambda: model.write(rng.randint(1, 5)): 30,
        model.check_list: 20,
        model.revoke: 1,
        lambda: model.expire(node): 1,
        lambda: reload_state(node): 1,
        node.scanner.caches.discard_unused: 1,
    }

    def interfere():
        (action,) = rng.choices(list(weights), list(weights.values()))
        gevent.spawn(action).get()

    def maybe_yield(_yielder):
        if gevent.getcurrent() is lister and rng.random() < 0.1:
            interfere()
        return True

    monkeypatch.setattr(Yielder, "maybe_yield", maybe_yield)
    for _ in range(60):
        interfere()
        model.check_list()
        model.check(pb.RangeRequest(**WHOLE))


def test_a_list_reads_no_changed_key_outside_of_its_range(node, service, monkeypatch):
    fill(service, 125)
    service.range(pb.RangeRequest(**WHOLE))
    service.txn(pb.TxnRequest(success=[put(b"c/%04d" % each, b"new") for each in (9, 10, 40)]))
    keys, machine = [], node.replica.machine
    read = machine.record_as_of
    monkeypatch.setattr(
        machine, "record_as_of", lambda key, *at: keys.append(key) or read(key, *at)
    )
    assert service.range(pb.RangeRequest(key=b"c/0010", range_end=b"c/0040")).kvs[0].value
    assert keys == [b"c/0010"]
    assert sum(each.value == b"new" for each in service.range(pb.RangeRequest(**WHOLE)).kvs) == 3


@pytest.mark.parametrize("value_bytes", [5000, 40_000])
def test_a_block_whose_values_grow_is_split(node, service, value_bytes):
    fill(service, 125)
    for first in range(0, 80, 10):
        service.range(pb.RangeRequest(**WHOLE))
        assert (
            max(len(each.data) for each in blocks_of(node)) < 2 * range_caches.MAX_REFRESHED_BYTES
        )
        puts = [put(b"c/%04d" % (first + each), bytes(value_bytes)) for each in range(10)]
        service.txn(pb.TxnRequest(success=puts))
    assert SPARE_BYTES.used == sum(block.size_bytes for block in blocks_of(node))


def test_stale_keys_are_read_from_the_snapshot_once_their_revision_is_compacted(
    node, service, monkeypatch
):
    monkeypatch.setattr(context, "MAX_CACHED_BYTES", 100_000)
    fill(service, 1000, bytes(200))
    expected = service.range(pb.RangeRequest(**WHOLE))
    with closing(large.serialize(service.streamed_range(pb.RangeRequest(**WHOLE)))) as message:
        for _ in range(3):
            service.put(pb.PutRequest(key=b"c/0900", value=bytes(70_000)))
        service.compact(pb.CompactionRequest(revision=node.state.revision))
        assert not node.state.can_read(expected.header.revision)
        assert service.range(pb.RangeRequest(**WHOLE)).kvs[900].version == 4
        assert pb.RangeResponse.FromString(b"".join(message.chunks)) == expected


@pytest.mark.parametrize("keys_only", [False, True])
def test_a_repeated_list_reads_only_what_has_changed(service, values_read, keys_only):
    fill(service, 1000, bytes(200))
    request = pb.RangeRequest(**WHOLE, keys_only=keys_only)
    first = service.range(request)
    values_read.clear()
    assert service.range(request) == first
    page = pb.RangeRequest(key=b"c/0333", range_end=b"c0", limit=400, keys_only=keys_only)
    assert service.range(page).kvs == first.kvs[333:733]
    assert not values_read
    service.put(pb.PutRequest(key=b"c/0500"))
    assert [each.key for each in service.range(request).kvs if each.version == 2] == [b"c/0500"]
    assert len(values_read) <= (150 if keys_only else 0)  # A lookup is no scan.


def test_a_list_keeps_its_revision_while_its_blocks_are_overwritten_and_compacted(
    service, monkeypatch
):
    monkeypatch.setattr(context, "MAX_CACHED_BYTES", 100_000)
    fill(service, 1000, bytes(200))
    expected = service.range(pb.RangeRequest(**WHOLE))
    with closing(large.serialize(service.streamed_range(pb.RangeRequest(**WHOLE)))) as message:
        revision = service.delete_range(pb.DeleteRangeRequest(**WHOLE)).header.revision
        service.compact(pb.CompactionRequest(revision=revision))
        assert not service.range(pb.RangeRequest(**WHOLE)).kvs
        assert pb.RangeResponse.FromString(b"".join(message.chunks)) == expected


def test_a_compacted_revision_is_refused_although_its_blocks_are_cached(node, service):
    fill(service, 125)
    request = pb.RangeRequest(**WHOLE, revision=node.state.revision)
    assert service.range(request).count == 125
    service.compact(
        pb.CompactionRequest(revision=service.put(pb.PutRequest(key=b"x")).header.revision)
    )
    inner = pb.RequestOp(request_range=request)
    for operations in ([inner], [inner, put(b"x")]):
        with pytest.raises(EtcdError, match="compacted"):
            service.txn(pb.TxnRequest(success=operations))
    with pytest.raises(EtcdError, match="compacted"):
        service.range(request)


def test_unused_caches_free_their_memory_and_cost_writes_nothing(node, service):
    fill(service, 250)
    service.range(pb.RangeRequest(**WHOLE))
    service.range(pb.RangeRequest(**WHOLE, limit=1, sort_target=CREATE))
    caches, listeners = node.scanner.caches, node.replica.machine.listeners
    assert (len(listeners), SPARE_BYTES.used > 0) == (2, True)
    caches.discard_unused()
    caches.discard_unused()
    assert (len(listeners), SPARE_BYTES.used) == (0, 0)


def test_a_long_queue_is_scanned_only_once(node, service, values_read):
    fill(service, 1000)
    queues = Queues(ServiceContext(node.store, TIMEOUT_SECONDS), None)
    owner = pb.RangeRequest(**WHOLE, limit=1, sort_target=CREATE, sort_order=ASCEND)
    assert service.range(owner).kvs[0].key == b"c/0000"
    service.put(pb.PutRequest(key=b"c/waiter"))
    values_read.clear()
    for number in range(1, 4):
        key, first = b"c/waiter%d" % number, b"c/%04d" % number
        service.delete_range(pb.DeleteRangeRequest(key=b"c/%04d" % (number - 1)))
        # These are the requests of etcd's concurrency.Mutex.
        joined = service.txn(pb.TxnRequest(success=[put(key), pb.RequestOp(request_range=owner)]))
        assert joined.responses[1].response_range.kvs[0].key == first
        last = pb.RangeRequest(**WHOLE, limit=1, sort_target=CREATE, sort_order=DESCEND)
        last.max_create_revision = joined.header.revision - 1
        (predecessor,) = service.range(last).kvs
        assert predecessor.key == (b"c/waiter%d" % (number - 1)).removesuffix(b"0")
        assert queues.position(b"c/", key).predecessor == predecessor.key
        assert queues.first(b"c/")[1].key == first
    assert len(values_read) < 10


def blocks_of(node):
    cache, start, blocks = node.scanner.caches.with_values, b"c/", []
    while start < b"c0":
        block, _ = cache.get(start, node.state.revision) or (None, [])
        blocks += [block] if block else []
        start = block.end if block else cache.next_start(start, b"c0")
    return blocks


def test_a_prefix_that_grows_between_lists_keeps_few_blocks(node, service):
    fill(service, 125)
    for number in range(30):
        service.put(pb.PutRequest(key=b"c/new%02d" % number))
        assert len(service.range(pb.RangeRequest(**WHOLE)).kvs) == 126 + number
    assert len(blocks_of(node)) <= 3
    assert SPARE_BYTES.used == sum(block.size_bytes for block in blocks_of(node))


@pytest.mark.parametrize("changed", [b"c/0010", b"c/0050"])
def test_a_new_block_is_not_joined_with_a_stale_neighbour(service, changed):
    fill(service, 125)
    service.range(pb.RangeRequest(key=b"c/0000", range_end=b"c/0020"))
    service.range(pb.RangeRequest(key=b"c/0040", range_end=b"c/0060"))
    service.put(pb.PutRequest(key=changed, value=b"new"))
    service.range(pb.RangeRequest(key=b"c/0020", range_end=b"c/0040"))
    listed = service.range(pb.RangeRequest(**WHOLE)).kvs
    assert [each.key for each in listed if each.value] == [changed]


def test_short_pages_add_no_blocks_before_a_cached_one(node, service):
    fill(service, 125)
    service.range(pb.RangeRequest(key=b"c/0100", range_end=b"c0"))
    cached = blocks_of(node)
    for number in range(0, 100, 10):
        service.range(pb.RangeRequest(key=b"c/%04d" % number, range_end=b"c0", limit=1))
    assert blocks_of(node) == cached


def test_a_list_holds_no_part_of_a_block_while_it_waits_for_a_scan_slot(service, monkeypatch):
    for key, size in ((b"c/1", 1), (b"c/2", 1_400_000), (b"c/3", 1_400_000)):
        service.put(pb.PutRequest(key=key, value=bytes(size)))
    expected = service.range(pb.RangeRequest(**WHOLE)).kvs[1:]
    held = []

    def wait(self):
        self.restart()
        held.append(tracemalloc.get_traced_memory()[0])

    monkeypatch.setattr(ReadContext, "try_scan_slot", lambda _: False)
    monkeypatch.setattr(ReadContext, "take_scan_slot", wait)
    tracemalloc.start()
    try:
        assert service.range(pb.RangeRequest(key=b"c/2", range_end=b"c0")).kvs == expected
    finally:
        tracemalloc.stop()
    assert held[0] < 500_000


def test_a_large_deletion_drops_the_caches_instead_of_updating_them(node, service, monkeypatch):
    fill(service, 2125)
    oldest = pb.RangeRequest(**WHOLE, limit=1, sort_target=CREATE)
    service.range(oldest)
    service.range(pb.RangeRequest(**WHOLE))
    notified = []
    for listener in node.replica.machine.listeners:
        monkeypatch.setattr(listener, "on_changes", notified.extend)
    service.delete_range(pb.DeleteRangeRequest(key=b"c/", range_end=b"c/2100"))
    assert len(notified) == 0
    assert service.range(oldest).kvs[0].key == b"c/2100"
    assert len(service.range(pb.RangeRequest(**WHOLE)).kvs) == 25


def test_many_keys_of_a_queue_are_read_from_a_snapshot_so_that_it_can_yield(
    node, service, monkeypatch
):
    fill(service, 125)
    request = pb.RangeRequest(**WHOLE, limit=100, sort_target=CREATE, revision=node.state.revision)
    expected = service.range(request).kvs
    fill(service, 125, b"new")
    at_once, machine = [], node.replica.machine
    read = machine.record_as_of
    monkeypatch.setattr(machine, "record_as_of", lambda *each: at_once.append(0) or read(*each))
    assert service.range(request).kvs == expected
    assert not at_once


@pytest.mark.parametrize("options", [{}, {"limit": 1, "sort_target": CREATE}])
def test_writes_during_the_first_scan_are_not_lost(service, monkeypatch, options):
    fill(service, 1000)
    doomed = [b"c/0999", b"c/0000"]

    def write(_skipped=b""):
        if doomed:
            service.delete_range(pb.DeleteRangeRequest(key=doomed.pop()))

    monkeypatch.setattr(snapshot, "pause_of", lambda _check: write)
    request = pb.RangeRequest(**WHOLE, **options)
    during, after = service.range(request), service.range(request)
    assert (during.count, during.kvs[0].key) == (1000, b"c/0000")
    assert (after.count, after.kvs[0].key) == (998, b"c/0001")


def test_a_transaction_does_not_see_its_later_writes_through_the_caches(service):
    fill(service, 125)
    requests = pb.RangeRequest(**WHOLE), pb.RangeRequest(**WHOLE, limit=1, sort_target=CREATE)
    before = [service.range(each).kvs for each in requests]
    ranges = [pb.RequestOp(request_range=each) for each in requests]
    response = service.txn(pb.TxnRequest(success=[*ranges, delete(b"c/0000"), *ranges]))
    found = [each.response_range.kvs for each in response.responses]
    assert found == [*before, [], before[0][1:], before[0][1:2]]


def test_the_caches_do_not_outlive_an_installed_snapshot(node, service, values_read):
    fill(service, 125)
    requests = pb.RangeRequest(**WHOLE), pb.RangeRequest(**WHOLE, limit=1, sort_target=CREATE)
    before = [service.range(each) for each in requests]
    reload_state(node)
    for request, expected in zip(requests, before, strict=True):
        values_read.clear()
        assert service.range(request) == expected
        assert len(values_read) >= 125


def test_a_short_queue_is_not_counted(node, service, monkeypatch):
    service.put(pb.PutRequest(key=b"c/owner"))
    monkeypatch.setattr(
        node.scanner.counter, "count", lambda *_: pytest.fail("A count may flush the state.")
    )
    assert service.range(pb.RangeRequest(**WHOLE, limit=1, sort_target=CREATE)).count == 1

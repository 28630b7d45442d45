"""Range requests agree with a model, and read only what they return."""

import random
from operator import attrgetter

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.responses import sorting
from anchor.fsm import reads
from anchor.fsm.queries import old_listing
from anchor.node.reads import scanner, snapshot
from tests.etcd.services.value_reads import record_value_reads
from tests.support.etcd.nodes import TIMEOUT_SECONDS, BufferingService
from tests.support.etcd.services import delete, put
from tests.support.waiting import run_until

ORDERS = pb.RangeRequest.NONE, pb.RangeRequest.ASCEND, pb.RangeRequest.DESCEND
FIELDS = {pb.RangeRequest.KEY: "key", pb.RangeRequest.CREATE: "create_revision"}


def random_request(rng, keys, revision):
    start, end = rng.sample(keys, 2) if rng.random() < 0.1 else sorted(rng.sample(keys, 2))
    return pb.RangeRequest(
        key=start,
        range_end=rng.choice((end, end, b"r0", b"")),
        limit=rng.choice((0, 1, 7, 60)),
        sort_order=rng.choice(ORDERS),
        sort_target=rng.choices(list(FIELDS), (4, 1))[0],
        min_mod_revision=rng.choice((0, 0, revision - 3)),
        keys_only=rng.random() < 0.2,
        count_only=rng.random() < 0.1,
    )


def check(request, response, state):
    end = request.range_end or request.key + b"\0"
    within = [state[key] for key in sorted(state) if request.key <= key < end]
    found = [each for each in within if each.mod_revision >= request.min_mod_revision]
    found = [] if request.count_only else found
    is_descending = request.sort_order == pb.RangeRequest.DESCEND
    found.sort(key=attrgetter(FIELDS[request.sort_target]), reverse=is_descending)
    page = found[: request.limit or None]
    expected = [(each.key, b"" if request.keys_only else each.value) for each in page]
    assert [(each.key, each.value) for each in response.kvs] == expected, request
    assert (response.count, response.more) == (len(within), len(page) < len(found)), request


def changed(state, operation, revision):
    key = operation.request_put.key or operation.request_delete_range.key
    previous = state.pop(key, None)
    if operation.HasField("request_put"):
        state[key] = pb.KeyValue(
            key=key,
            value=operation.request_put.value,
            create_revision=revision if previous is None else previous.create_revision,
            mod_revision=revision,
        )


@pytest.mark.system
@pytest.mark.parametrize("needs_scans", [False, True])
def test_ranges_agree_with_a_model_at_every_revision(node, monkeypatch, needs_scans):
    if needs_scans:
        monkeypatch.setattr(reads, "MAX_RANGE_KEYS", 5)
        monkeypatch.setattr(scanner, "_MAX_STEPS_AT_ONCE", 1)
        monkeypatch.setattr(snapshot, "MAX_UNDONE_REVISIONS", 1)
        monkeypatch.setattr(old_listing, "MIN_REVISIONS", 3)
        monkeypatch.setattr(old_listing, "REVISION_COST", 1000)
        monkeypatch.setattr(sorting, "MAX_WINDOW_KEYS", 8)
        monkeypatch.setattr(sorting, "MAX_WINDOW_BYTES", 3000)
    service, rng = BufferingService(node), random.Random(needs_scans)
    keys, state, states = [b"r/%03d" % number for number in range(400)], {}, {}
    emptied = service.delete_range(pb.DeleteRangeRequest(key=b"r/", range_end=b"r0"))
    revision = emptied.header.revision
    for _ in range(15):
        operations = [
            put(key, rng.randbytes(rng.choice((1, 1, 2000)))) if rng.random() < 0.7 else delete(key)
            for key in rng.sample(keys, 80)
        ]
        for _ in range(6):
            inner = pb.RequestOp(request_range=random_request(rng, keys, revision))
            operations.insert(rng.randrange(len(operations)), inner)
        outcome = service.txn(pb.TxnRequest(success=operations))
        revision = outcome.header.revision
        for operation, response in zip(operations, outcome.responses, strict=True):
            if operation.HasField("request_range"):
                check(operation.request_range, response.response_range, state)
            else:
                changed(state, operation, revision)
        states[revision] = dict(state)
        for _ in range(12):
            request = random_request(rng, keys, revision)
            request.revision = rng.choice((0, rng.choice(list(states))))
            check(request, service.range(request), states[request.revision or revision])


@pytest.mark.parametrize("order", [pb.RangeRequest.NONE, pb.RangeRequest.DESCEND])
def test_a_page_reads_only_its_own_values_even_at_an_old_revision(node, monkeypatch, order):
    service, prefix = BufferingService(node), b"p%d/" % order
    for first in range(0, 2000, 125):
        puts = [put(b"%b%04d" % (prefix, first + number)) for number in range(125)]
        revision = service.txn(pb.TxnRequest(success=puts)).header.revision
    values_read = record_value_reads(monkeypatch, b"k")
    whole = {"key": prefix, "range_end": prefix[:-1] + b"0"}
    assert service.range(pb.RangeRequest(**whole, count_only=True)).count == 2000
    assert not values_read
    for page in range(3):
        puts = [put(b"%b1000/%d%d" % (prefix, page, each), bytes(1000)) for each in range(100)]
        service.txn(pb.TxnRequest(success=puts))
        request = pb.RangeRequest(**whole, limit=20, revision=revision, sort_order=order)
        values_read.clear()
        response = service.range(request)
        assert (len(response.kvs), response.count, response.more) == (20, 2000, True)
        assert (0 if page else 20) <= len(values_read) <= 50


@pytest.mark.parametrize("option", ["limit", "count_only"])
def test_an_old_count_reads_only_the_history_of_its_own_keys(node, monkeypatch, option):
    monkeypatch.setattr(snapshot, "MAX_UNDONE_REVISIONS", 1)
    monkeypatch.setattr(old_listing, "MIN_REVISIONS", 50)
    monkeypatch.setattr(old_listing, "REVISION_COST", 40)
    service, name = BufferingService(node), option.encode()
    puts = [put(b"%b/%d" % (name, number)) for number in range(3)]
    revision = service.txn(pb.TxnRequest(success=puts)).header.revision
    for operation in (delete(name + b"/0"), *[put(b"noise")] * 50):
        service.txn(pb.TxnRequest(success=[operation]))
    monkeypatch.delattr("anchor.fsm.ChangedKeys.advance")  # which scans the history
    whole = {"key": name + b"/", "range_end": name + b"0"}
    response = service.range(pb.RangeRequest(**whole, revision=revision, **{option: 1}))
    assert response.count == 3
    assert [each.key for each in response.kvs] == ([name + b"/0"] if option == "limit" else [])


def test_the_index_is_rebuilt_in_the_background_after_the_state_is_replaced(node, monkeypatch):
    service, machine = BufferingService(node), node.replica.machine
    for first in range(0, 1000, 125):
        service.txn(pb.TxnRequest(success=[put(b"b/%04d" % (first + each)) for each in range(125)]))
    machine.flush()
    machine.load(node._deps.directory.state)
    run_until(lambda: not machine.counts.needs_refining, TIMEOUT_SECONDS)
    scans, scan_keys = [], scanner.scan_keys
    monkeypatch.setattr(
        scanner, "scan_keys", lambda *span: scans.append(scan_keys(*span)) or scans[-1]
    )
    request = pb.RangeRequest(key=b"b/0010", range_end=b"b/0990", count_only=True)
    assert service.range(request).count == 980
    assert sum(len(keys) for keys, _ in scans) < 200

"""Records are grouped into batches of a bounded size."""

import random

import pytest

from anchor.fsm.reads import BATCH_BYTES, Scan, batches_of, stored_batches

SIZES = (0, 100, 16_000, 70_000)


@pytest.mark.parametrize(("end", "limit", "count"), [(None, 0, 300), (250, 0, 250), (250, 77, 77)])
def test_batches_are_bounded_and_stop_at_the_end_or_the_limit(end, limit, count):
    rng = random.Random(count)
    expected = [(b"%03d" % number, bytes(rng.choice(SIZES))) for number in range(300)]
    items = iter([(b"k" + key, record) for key, record in expected])
    batches = list(stored_batches(items, end and b"k%03d" % end, limit))
    assert list(Scan(iter(batches))) == expected[:count]
    assert len(list(items)) >= 300 - count - (not limit)
    for batch in batches + list(batches_of(expected)):
        assert batch
        assert sum(len(record) for _, record in batch[:-1]) < BATCH_BYTES


def test_no_records_give_no_batch():
    assert list(stored_batches(iter(()), None)) == list(batches_of([])) == []


def test_a_scan_keeps_its_batches():
    batches = [[(b"a", b"1")], [(b"b", b"2")]]
    assert list(batches_of(Scan(iter(batches)))) == batches

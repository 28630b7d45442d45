"""The deletions of a large lease are encoded in pages, and equal those of any other revision."""

from itertools import count

import gevent
import pytest

from anchor.api.kv.watch_format import ChangeFormat
from anchor.etcd.services.watch_events import EventFormat, batch_at
from anchor.fsm import CloseSession, Compact, Lifetime, OpenSession, StateMachine, Write, session_id
from anchor.node.watch import paged_payload
from anchor.node.watch.fan_out import WatchHub, WatchScope
from anchor.node.watch.unsynced import ChunkCache
from anchor.replica.errors import Compacted
from tests.support.fsm.purging import purging_all_sessions
from tests.support.fsm.revocations import entry, purge_all
from tests.support.fsm.stores import DictStore

KEYS = [b"a%d" % number for number in range(9)]
ALL = WatchScope(b"k", is_prefix=True)
BEFORE = 1 + len(KEYS)


def after_revocation():
    store, lease = DictStore(), Lifetime(session=session_id(1))
    machine = StateMachine(store)
    puts = [Write(key, key * 10_000, lifetime=lease) for key in KEYS]
    machine.apply([entry(1, OpenSession(9000, 7, 10, 1), *puts), entry(2, CloseSession(1))])
    return machine, store


def payload_of(machine, scope, encoder):
    return ChunkCache(WatchHub(machine, clock=lambda: 0.0)).after((scope, encoder, BEFORE)).payload


@pytest.mark.parametrize(
    "scope", [ALL, WatchScope(b"ka3"), WatchScope(b"ka"), WatchScope(b"kb", True)]
)
@pytest.mark.parametrize(
    "encoder",
    [
        EventFormat(prev_kv=True),
        EventFormat(prev_kv=True, as_json=True, first=b"ka2", end=b"ka7"),
        EventFormat(deletes=False),
        ChangeFormat(previous=True, chunked=False),
        ChangeFormat(as_events=True, chunked=False),
    ],
)
def test_slices_of_pages_equal_the_payload_of_a_small_lease(scope, encoder, monkeypatch):
    monkeypatch.setattr(paged_payload, "MAX_CACHED_PAGE_BYTES", 1)
    expected = payload_of(after_revocation()[0], scope, encoder)
    with purging_all_sessions():
        machine, store = after_revocation()
        payload, pieces = payload_of(machine, scope, encoder), []
        for start in range(0, len(payload), 15_001):
            pieces.append(payload[start : start + 15_001])
            machine.purge()
            store.records, store = {}, DictStore(store.records)  # as when a snapshot is installed
            machine.load(store)
    assert b"".join(pieces) == expected


def test_an_evicted_payload_is_found_again_even_if_that_takes_several_reads():
    with purging_all_sessions():
        machine, _ = after_revocation()
        slow = ChunkCache(WatchHub(machine, clock=count().__next__))
        chunk = slow.after((ALL, EventFormat(), BEFORE), BEFORE + 1)
        assert chunk.payload == payload_of(machine, ALL, EventFormat()) != b""


def test_only_the_last_page_with_events_is_not_a_fragment():
    with purging_all_sessions():
        encoder = EventFormat(prev_kv=True, fragment=True, end=b"ka5")
        payload, batches = payload_of(after_revocation()[0], ALL, encoder), []
        while (offset := batches[-1].end if batches else 0) < len(payload):
            batches.append(batch_at(payload, offset))
    assert [batch.is_fragment for batch in batches] == [True, True, False]


def test_a_compaction_between_two_pages_is_reported_instead_of_a_partial_revision():
    with purging_all_sessions():
        machine, _ = after_revocation()
        reader = gevent.spawn(pytest.raises, Compacted, payload_of, machine, ALL, EventFormat())
        gevent.sleep(0)  # The reader runs until its first pause.
        machine.apply([entry(3, Write(b"z", b"")), entry(4, Compact(2**40))])
        purge_all(machine)
        assert reader.get(timeout=60).value.details["oldest_revision"] == BEFORE + 2

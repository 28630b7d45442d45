"""The watch hub: catching up from memory, and callbacks that wait for a revision."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from unittest.mock import Mock

import pytest

from anchor.api.kv.watch_format import ChangeFormat
from anchor.fsm import StateMachine, Write, no_history_suffix
from anchor.fsm.bodies import MIN_SEPARATED_BYTES
from anchor.node.watch.fan_out import WatchHub, WatchScope
from anchor.replica.errors import Compacted, Stopping
from tests.support.fsm.entries import entry_of
from tests.support.fsm.stores import DictStore

ALL = WatchScope(b"k", is_prefix=True)


def test_watcher_catches_up_from_memory_when_no_history_is_kept() -> None:
    """No history is kept while a member's disk is full."""
    store = DictStore()
    machine = StateMachine(store)
    for index in range(1, 5):
        entry = entry_of(index, Write(b"a", b"%d" % index), has_revisions=True)
        machine.apply([replace(entry, payload=entry.payload + no_history_suffix())])
    assert machine.compacted == machine.revision == 5
    changes, revision = WatchHub(machine, clock=lambda: 0.0).changes_after(3, (b"", None))
    assert [change[0] for change in changes] == [4, 5]
    assert revision == 5
    restarted = WatchHub(StateMachine(store))
    with pytest.raises(Compacted) as caught:
        restarted.changes_after(3, (b"", None))
    assert caught.value.details == {"oldest_revision": 5}


def test_callbacks_run_at_their_revision_unless_cancelled() -> None:
    machine = StateMachine(DictStore())
    watches, called = WatchHub(machine), list[int]()
    waiting = [partial(called.append, number) for number in range(9)]
    for number, callback in enumerate(waiting):
        watches.call_at(2 + number % 2, callback)
    for callback in waiting[3:]:
        watches.cancel_call(callback)
    watches.call_at(3, waiting[3])  # registered again
    assert watches.has_subscribers
    for index in range(1, 4):
        machine.apply([entry_of(index, Write(b"a", b"v"), has_revisions=True)])
        watches.dispatch()
        assert called == [[0, 2], [0, 2, 1, 3], [0, 2, 1, 3]][index - 1]
    assert not watches.has_subscribers


def test_callbacks_run_when_watches_are_cancelled() -> None:
    watches, called = WatchHub(StateMachine(DictStore())), list[int]()
    watches.call_at(100, partial(called.append, 1))
    watches.cancel_all(Stopping("the node stops"))
    assert called == [1]
    errors = []
    for _ in range(2):
        with pytest.raises(Stopping) as refusal:
            watches.check()
        errors.append(refusal.value)
    assert errors[0] is not errors[1]  # a shared one would keep the frames of every refusal
    assert str(errors[0]) == "the node stops"


@pytest.mark.parametrize("previous", [False, True])
def test_a_large_previous_value_is_read_only_for_a_watcher_that_wants_it(previous):
    store = DictStore(separates=True)
    store.get = Mock(wraps=store.get)
    machine, old = StateMachine(store), b"o" * MIN_SEPARATED_BYTES
    machine.apply([entry_of(1, Write(b"a", old), has_revisions=True)])
    watches, watcher = WatchHub(machine, clock=lambda: 0.0), Mock()
    watches.subscribe(watcher, ALL, ChangeFormat(previous=previous), machine.revision)
    machine.apply([entry_of(2, Write(b"a", b"new"))])
    store.get.reset_mock()
    watches.dispatch()
    payload, _ = watcher.deliver.call_args.args
    assert (old in payload, store.get.called) == (previous, previous)


@pytest.mark.parametrize("step", ["encode", "deliver", "queue"])
def test_a_bug_in_a_dispatch_stops_no_other_watch_and_skips_no_change(step, monkeypatch):
    machine = StateMachine(DictStore())
    machine.apply([entry_of(1, Write(b"a", b"old"), has_revisions=True)])
    watches, broken, other = WatchHub(machine, clock=lambda: 0.0), Mock(), Mock()
    encoder, start = Mock(changes=lambda _: [b"event"], is_silent=False), machine.revision
    watches.subscribe(broken, ALL, encoder, start)
    watches.subscribe(other, ALL, ChangeFormat(), start)
    watches.call_at(start + 1, Mock(side_effect=KeyError))
    machine.apply([entry_of(2, Write(b"a", b"new"))])
    target = {
        "encode": (encoder, "changes"),
        "deliver": (broken, "deliver"),
        "queue": (type(machine.recent), "read_values"),
    }[step]
    monkeypatch.setattr(*target, Mock(side_effect=KeyError))
    watches.sweep()
    if step == "queue":
        broken.fall_behind.assert_called_once_with(start)
        other.fall_behind.assert_called_once_with(start)
    else:
        assert broken.cancel.call_args.args[0].code == "internal"
        assert b"new" in other.deliver.call_args.args[0]
        assert watches.count == 1

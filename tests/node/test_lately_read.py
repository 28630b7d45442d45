"""What is remembered of reads is what a look into the state would find."""

from __future__ import annotations

import random

from anchor.fsm import Lifetime, Write
from anchor.node.requests.read_cache import MOST_BYTES, MOST_RECORDS, PAUSE_KEYS, LatelyRead
from tests.fsm.driver import TTL_MS, Driver

KEYS = [b"%d" % number for number in range(30)]


def lookups_in(history: Driver) -> list[bytes]:
    """Give a list that gets each key that is looked up in the store from now on."""
    looked_up: list[bytes] = []
    get_many = history.store.get_many

    def get_and_tell(keys: list[bytes]) -> list[bytes | None]:
        looked_up.extend(key[1:] for key in keys)
        return get_many(keys)

    history.store.get_many = get_and_tell  # type: ignore[method-assign]
    return looked_up


def test_it_finds_what_the_state_has_whatever_happens() -> None:
    """Writes, deletions, keys that end, much between two reads, and a state that is loaded anew."""
    draw, history = random.Random(5), Driver(has_revisions=True)
    read = LatelyRead(history.machine)
    for number in range(600):
        for _ in range(300 if number % 50 == 0 else draw.randrange(3)):
            key, ends = draw.choice(KEYS), draw.choice((None, None, Lifetime(TTL_MS)))
            value = draw.choice((None, b"v%d" % draw.randrange(99)))
            history.execute(Write(key, value, lifetime=ends if value else None))
        if number % 20 == 0:
            history.advance_clock(TTL_MS // 2)
        if number % 90 == 0:
            history.machine.load(history.store)
        keys = draw.sample(KEYS, draw.randrange(1, 9))
        assert read.get(keys) == history.machine.get_records(keys)


def test_only_what_is_new_is_looked_up() -> None:
    """What is remembered costs nothing; where it is too much, it begins anew."""
    history = Driver(has_revisions=True)
    for key in KEYS:
        history.execute(Write(key, b"v"))
    looked_up = lookups_in(history)
    read = LatelyRead(history.machine)
    read.get(KEYS[:3])
    history.execute(Write(KEYS[1], b"w"))
    read.get(KEYS[:4])
    assert looked_up == [*KEYS[:3], KEYS[1], KEYS[3]]
    history.execute(Write(b"large", bytes(MOST_BYTES)))
    read.get([b"large", *KEYS[:4]])
    looked_up.clear()
    read.get(KEYS[:2])
    assert looked_up == KEYS[:2]


def test_nothing_is_remembered_for_a_while_where_few_keys_are_read_again() -> None:
    """And what was written meanwhile is found after it."""
    history = Driver(has_revisions=True)
    history.execute(Write(b"k", b"1"))
    looked_up, read = lookups_in(history), LatelyRead(history.machine)
    read.get([b"k", *(b"%d" % number for number in range(MOST_RECORDS))])
    looked_up.clear()
    read.get([b"k"] * (PAUSE_KEYS // 2))
    history.execute(Write(b"k", b"2"))
    read.get([b"k"] * (PAUSE_KEYS // 2))
    assert len(looked_up) == PAUSE_KEYS
    written = history.machine.get_records([b"k"])
    looked_up.clear()
    assert read.get([b"k"]) == read.get([b"k"]) == written
    assert looked_up == [b"k"]


def test_nothing_is_remembered_while_changes_have_no_revisions() -> None:
    """Nobody could say what has changed."""
    history = Driver()
    read = LatelyRead(history.machine)
    for value in (b"1", b"2"):
        history.execute(Write(b"k", value))
        assert read.get([b"k"]) == history.machine.get_records([b"k"])

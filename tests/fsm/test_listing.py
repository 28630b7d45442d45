"""Key listings with a prefix, a start key and a delimiter."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.fsm import CommonPrefix, ListedKey, ListQuery, StateMachine, list_keys
from anchor.fsm.listing import export_entries
from tests.support.fsm.entries import command, put
from tests.support.fsm.stores import DictStore

KEYS = st.text("ab/\xff", min_size=1, max_size=4).map(lambda text: text.encode("latin-1"))


def store_of(keys: Iterable[bytes]) -> DictStore:
    """Return a store with these keys, as well as internal records."""
    store = DictStore()
    StateMachine(store).apply([command(1, *(put(key, b"value") for key in keys))])
    return store


def names(store: DictStore, query: ListQuery) -> list[bytes]:
    """Return only the names in a listing."""
    return [each.name for each in list_keys(store, query)]


def test_a_listed_key_has_its_metadata_but_no_value() -> None:
    store = store_of([b"a", b"b"])
    StateMachine(store).apply([command(2, put(b"b", b""))])
    assert list(list_keys(store, ListQuery())) == [
        ListedKey(b"a", 1, 1, 5, 1, 1),
        ListedKey(b"b", 2, 2, 0, 1, 2),
    ]


def test_a_key_that_is_listed_with_its_value_equals_a_read_of_it() -> None:
    store = store_of([b"a", b"b"])
    machine = StateMachine(store)
    machine.apply([command(2, put(b"b", b"new"))])
    listed = list_keys(store, ListQuery(with_values=True))
    assert [each.entry for each in listed] == [machine.get(b"a"), machine.get(b"b")]


def test_a_listing_respects_prefix_and_start_key() -> None:
    """The start key need not exist or have the prefix."""
    store = store_of([b"a", b"a/1", b"a/2", b"a0", b"b"])
    assert names(store, ListQuery(b"a/")) == [b"a/1", b"a/2"]
    assert names(store, ListQuery(b"a/", b"a/1")) == [b"a/2"]
    assert names(store, ListQuery(b"a/", b"a/11")) == [b"a/2"]
    assert names(store, ListQuery(b"a/", b"a")) == [b"a/1", b"a/2"]
    assert names(store, ListQuery(b"a/", b"b")) == []


def test_a_start_key_inside_a_common_prefix_skips_that_prefix() -> None:
    store = store_of([b"a/1", b"a/2", b"a/3", b"b"])
    assert names(store, ListQuery(b"", b"a/2", b"/")) == [b"b"]
    assert names(store, ListQuery(b"", b"a/2")) == [b"a/3", b"b"]


def test_export_returns_the_keys_and_values_with_a_prefix_in_order() -> None:
    store = store_of([b"b/2", b"a", b"b/1"])
    assert list(export_entries(store, b"b/")) == [(b"b/1", b"value"), (b"b/2", b"value")]
    assert len(list(export_entries(store, b""))) == 3


@pytest.mark.system
@given(st.sets(KEYS, max_size=12), KEYS | st.just(b""), KEYS | st.just(b""))
def test_a_delimiter_collapses_keys_into_common_prefixes(
    keys: set[bytes], prefix: bytes, after: bytes
) -> None:
    expected = set()
    for key in keys:
        if key.startswith(prefix):
            head, slash, _ = key[len(prefix) :].partition(b"/")
            expected.add(prefix + head + slash)
    listed = list(list_keys(store_of(keys), ListQuery(prefix, after, b"/")))
    assert [each.name for each in listed] == sorted(name for name in expected if name > after)
    for each in listed:
        is_common = b"/" in each.name[len(prefix) :]
        assert isinstance(each, CommonPrefix if is_common else ListedKey)


def test_a_common_prefix_costs_one_read() -> None:

    class Counting(DictStore):
        reads = 0

        def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
            for item in super().iterate(prefix, start):
                self.reads += 1
                yield item

    store = Counting(store_of(b"%d/%d" % (i % 3, i) for i in range(300)).records)
    assert names(store, ListQuery(delimiter=b"/")) == [b"0/", b"1/", b"2/"]
    assert store.reads == 3

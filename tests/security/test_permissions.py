"""Key range permissions: nothing outside the granted ranges is allowed."""

from __future__ import annotations

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from anchor.security.permissions import (
    ALL_KEYS,
    ALL_PERMISSIONS,
    Permissions,
    combine_permissions,
    contains_key,
    contains_range,
    is_single_key,
    merge_ranges,
    prefix_range,
    single_key_range,
)

KEYS = st.lists(st.sampled_from([0, 1, 97, 98, 254, 255]), max_size=3).map(bytes)
KEY_RANGES = st.tuples(KEYS, KEYS | st.none())
SAMPLE_KEYS = [
    bytes(key) for key in ([], [0], [1], [97], [97, 0], [97, 97], [98], [254, 255], [255, 255])
]


def contains(key_range: tuple[bytes, bytes | None], key: bytes) -> bool:
    """Return whether a key range contains a key."""
    start, end = key_range
    return start <= key and (end is None or key < end)


@given(st.lists(KEY_RANGES, max_size=4), KEYS)
def test_merged_ranges_contain_the_same_keys(
    key_ranges: list[tuple[bytes, bytes | None]], key: bytes
) -> None:
    merged = merge_ranges(key_ranges)
    assert contains_key(merged, key) is any(contains(key_range, key) for key_range in key_ranges)
    assert list(merged) == sorted(merged, key=lambda key_range: key_range[0])


@pytest.mark.system
@given(st.lists(KEY_RANGES, max_size=4), KEY_RANGES)
@example([(b"a", b"b"), (b"b", b"c")], (b"a", b"c"))
def test_a_range_is_allowed_exactly_if_all_its_keys_are(
    key_ranges: list[tuple[bytes, bytes | None]], requested: tuple[bytes, bytes | None]
) -> None:
    """Several grants may cover it together."""
    merged = merge_ranges(key_ranges)
    tried = [
        key
        for key in {*SAMPLE_KEYS, requested[0], *(s[0] for s in key_ranges)}
        if contains(requested, key)
    ]
    ends = {
        key_range[1]
        for key_range in key_ranges
        if key_range[1] is not None and contains(requested, key_range[1])
    }
    is_all_granted = bool(tried) and all(contains_key(merged, key) for key in {*tried, *ends})
    if requested[1] is None:
        is_all_granted = is_all_granted and any(key_range[1] is None for key_range in merged)
    assert contains_range(merged, requested) is is_all_granted


@given(KEY_RANGES, st.binary(max_size=2))
def test_a_range_that_exceeds_a_grant_by_one_byte_is_denied(
    granted: tuple[bytes, bytes | None], tail: bytes
) -> None:
    start, end = granted
    if end is not None and start < end:
        key_ranges = merge_ranges([granted])
        assert contains_range(key_ranges, granted)
        assert not contains_range(key_ranges, (start, end + b"\0" + tail))
        assert not contains_range(key_ranges, (start, None))
        if start:
            assert not contains_range(key_ranges, (start[:-1], end))


def test_a_prefix_range_contains_exactly_the_keys_with_that_prefix() -> None:
    """Also if the prefix ends in 0xff."""
    app = merge_ranges([prefix_range(b"app/")])
    assert contains_range(app, prefix_range(b"app/x"))
    assert not contains_range(app, prefix_range(b"app"))
    assert not contains_range(app, (b"app/", b"app0\0"))
    assert prefix_range(b"\xff") == (b"\xff", None)
    assert prefix_range(b"") == ALL_KEYS


@pytest.mark.system
@given(st.lists(KEY_RANGES, max_size=4))
@example([prefix_range(b""), single_key_range(b"a")])
@example([prefix_range(b"a"), single_key_range(b"b"), prefix_range(b"\xff")])
def test_the_prefix_shortcut_agrees_with_the_ranges(
    key_ranges: list[tuple[bytes, bytes | None]],
) -> None:
    merged = merge_ranges(key_ranges)
    prefixes, others = Permissions(merged).prefixes()
    assert others == ()
    for key in SAMPLE_KEYS:
        assert not key.startswith(prefixes) or contains_key(merged, key)
        assert (key in prefixes) is (prefix_range(key) in merged)


def test_a_single_key_is_not_a_prefix() -> None:
    one = merge_ranges([single_key_range(b"a")])
    assert contains_key(one, b"a")
    assert not contains_key(one, b"a\0")
    assert not contains_range(one, prefix_range(b"a"))
    assert is_single_key(single_key_range(b"a"))
    assert not is_single_key(prefix_range(b"a"))


def test_an_administrator_has_all_permissions() -> None:
    """It could grant them to itself anyway."""
    assert combine_permissions([Permissions(), Permissions(administers=True)]) == ALL_PERMISSIONS
    assert combine_permissions(
        [Permissions(sees_state=True), Permissions((single_key_range(b"a"),))]
    ) == Permissions((single_key_range(b"a"),), sees_state=True)

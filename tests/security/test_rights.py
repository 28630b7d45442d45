"""Key range permissions: nothing outside the granted ranges is allowed."""

from __future__ import annotations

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
SPANS = st.tuples(KEYS, KEYS | st.none())
FEW = [bytes(key) for key in ([], [0], [1], [97], [97, 0], [97, 97], [98], [254, 255], [255, 255])]


def has(span: tuple[bytes, bytes | None], key: bytes) -> bool:
    """Return whether a key range contains a key."""
    start, end = span
    return start <= key and (end is None or key < end)


@given(st.lists(SPANS, max_size=4), KEYS)
def test_what_adds_up_has_the_same_keys(
    spans: list[tuple[bytes, bytes | None]], key: bytes
) -> None:
    joined = merge_ranges(spans)
    assert contains_key(joined, key) is any(has(span, key) for span in spans)
    assert list(joined) == sorted(joined, key=lambda span: span[0])


@given(st.lists(SPANS, max_size=4), SPANS)
@example([(b"a", b"b"), (b"b", b"c")], (b"a", b"c"))
def test_a_span_is_allowed_if_all_its_keys_are(
    spans: list[tuple[bytes, bytes | None]], asked: tuple[bytes, bytes | None]
) -> None:
    """Several grants may cover it together."""
    joined = merge_ranges(spans)
    tried = [key for key in {*FEW, asked[0], *(s[0] for s in spans)} if has(asked, key)]
    ends = {span[1] for span in spans if span[1] is not None and has(asked, span[1])}
    is_all_granted = bool(tried) and all(contains_key(joined, key) for key in {*tried, *ends})
    if asked[1] is None:
        is_all_granted = is_all_granted and any(span[1] is None for span in joined)
    assert contains_range(joined, asked) is is_all_granted


@given(SPANS, st.binary(max_size=2))
def test_a_range_that_sticks_out_by_one_byte_is_refused(
    granted: tuple[bytes, bytes | None], tail: bytes
) -> None:
    start, end = granted
    if end is not None and start < end:
        spans = merge_ranges([granted])
        assert contains_range(spans, granted)
        assert not contains_range(spans, (start, end + b"\0" + tail))
        assert not contains_range(spans, (start, None))
        if start:
            assert not contains_range(spans, (start[:-1], end))


def test_a_prefix_has_what_begins_so_and_nothing_else() -> None:
    """Also if the prefix ends in 0xff."""
    app = merge_ranges([prefix_range(b"app/")])
    assert contains_range(app, prefix_range(b"app/x"))
    assert not contains_range(app, prefix_range(b"app"))
    assert not contains_range(app, (b"app/", b"app0\0"))
    assert prefix_range(b"\xff") == (b"\xff", None)
    assert prefix_range(b"") == ALL_KEYS


@given(st.lists(SPANS, max_size=4))
@example([prefix_range(b""), single_key_range(b"a")])
@example([prefix_range(b"a"), single_key_range(b"b"), prefix_range(b"\xff")])
def test_what_begins_with_a_granted_prefix_is_granted(
    spans: list[tuple[bytes, bytes | None]],
) -> None:
    joined = merge_ranges(spans)
    prefixes, others = Permissions(joined).prefixes()
    assert others == ()
    for key in FEW:
        assert not key.startswith(prefixes) or contains_key(joined, key)
        assert (key in prefixes) is (prefix_range(key) in joined)


def test_a_single_key_is_no_prefix() -> None:
    one = merge_ranges([single_key_range(b"a")])
    assert contains_key(one, b"a")
    assert not contains_key(one, b"a\0")
    assert not contains_range(one, prefix_range(b"a"))
    assert is_single_key(single_key_range(b"a"))
    assert not is_single_key(prefix_range(b"a"))


def test_who_administers_may_do_anything() -> None:
    """It could grant them to itself anyway."""
    assert combine_permissions([Permissions(), Permissions(administers=True)]) == ALL_PERMISSIONS
    assert combine_permissions(
        [Permissions(sees_state=True), Permissions((single_key_range(b"a"),))]
    ) == Permissions((single_key_range(b"a"),), sees_state=True)

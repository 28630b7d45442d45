"""Parsing and matching of entity tags."""

from __future__ import annotations

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from anchor.api.http.request_headers import ConditionHeaders
from anchor.api.http.responses import Problem
from anchor.api.kv.preconditions import (
    MAX_TAGS,
    ETags,
    parse_etags,
    parse_read_conditions,
    parse_write_condition,
)

etag_characters = st.sampled_from([0x21, *range(0x23, 0x7F), *range(0x80, 0x100)])
tags = st.lists(etag_characters, max_size=12).map(bytes)
blanks = st.sampled_from([b"", b" ", b"\t ", b"  "])


def code_of(if_match: bytes | None, if_none_match: bytes | None) -> str:
    """Return the error code for a write with these headers."""
    with pytest.raises(Problem) as rejected:
        parse_write_condition(if_match, if_none_match)
    assert rejected.value.status == 400
    return rejected.value.code


@given(st.binary(max_size=60) | st.text('"W/,* \t5a\x80\\', max_size=40).map(str.encode))
@example(b'"' * 4000)
@example(b"," * 4000)
@example(b'"a"' + b" " * 4000 + b"x")
def test_any_header_parses_or_raises_a_problem(value: bytes) -> None:
    """There is no other exception, and no quadratic running time."""
    rejected: list[tuple[int, str]] = []
    for parsed in (
        lambda: parse_etags(value, "If-Match"),
        lambda: parse_write_condition(value, None),
        lambda: parse_write_condition(None, value),
        lambda: parse_read_conditions(ConditionHeaders(value, value)),
    ):
        try:
            parsed()
        except Problem as problem:
            rejected.append((problem.status, problem.code))
    assert set(rejected) <= {(400, "bad_etag")}


@pytest.mark.system
@given(st.lists(st.tuples(st.booleans(), tags), min_size=1, max_size=MAX_TAGS), st.data())
def test_a_list_yields_its_tags_whatever_the_separators_and_weakness(
    listed: list[tuple[bool, bytes]], data: st.DataObject
) -> None:
    value = data.draw(st.sampled_from([b"", b",", b" ,\t,"]))
    for number, (weak, tag) in enumerate(listed):
        between = data.draw(st.sampled_from([b",", b", ,", b",,"])) if number else b""
        value += between + data.draw(blanks) + (b'W/"%s"' if weak else b'"%s"') % tag
        value += data.draw(blanks)
    assert parse_etags(value, "If-Match") == ETags(tuple(tag for _, tag in listed))


@given(st.lists(st.integers(1, 2**63 - 1), min_size=1, max_size=MAX_TAGS))
def test_a_condition_contains_all_listed_indexes_in_order(indexes: list[int]) -> None:
    condition = parse_write_condition(b", ".join(b'"%d"' % index for index in indexes), None)
    assert condition is not None
    assert condition.mod_indexes == tuple(indexes)
    assert all(condition.holds(index) for index in indexes)
    assert not condition.holds(0)


@pytest.mark.parametrize(
    "value",
    [
        b"", b",", b" ", b"5", b"'5'", b'"5', b'5"', b'""5""', b'"5""6"', b'"5" "6"', b'"5";"6"',
        b'w/"5"', b'W"5"', b"W/5", b'W/ "5"', b"W/*", b'"*', b"**", b'*, "5"', b'"5", *', b'"5 6"',
        b'"5\t"', b'"\x7f"', b'"5",x', b'x,"5"', b'"5"\\', b'"a\\"b"',
    ],
)  # fmt: skip
def test_a_malformed_list_is_rejected_for_reads_and_writes(value: bytes) -> None:
    assert code_of(value, None) == "bad_etag"
    with pytest.raises(Problem) as rejected:
        parse_read_conditions(ConditionHeaders(if_none_match=value))
    assert rejected.value.code == "bad_etag"


def test_the_number_of_tags_is_limited() -> None:
    """Each tag is replicated to all members."""
    assert parse_write_condition(b",".join([b'"5"'] * MAX_TAGS), None) is not None
    assert code_of(b",".join([b'"5"'] * (MAX_TAGS + 1)), None) == "bad_etag"


@pytest.mark.parametrize(
    "value",
    [b'""', b'"abc"', b'"0"', b'"05"', b'"+5"', b'"%d"' % 10**19,
     b'"\xb2"', b'"-5"', b'"5_0"', b'W/"x", "y"'],
)  # fmt: skip
def test_an_impossible_tag_matches_no_key(value: bytes) -> None:
    """Not even a missing key."""
    condition = parse_write_condition(value, None)
    assert condition is not None
    assert not any(condition.holds(mod_index) for mod_index in (0, 1, 5, 50, 10**19))


@pytest.mark.parametrize("value", [b'W/"5"', b'"4", W/"5"', b'W/"5","6"'])
def test_a_weak_tag_matches_like_a_strong_one(value: bytes) -> None:
    """Otherwise writes through a compressing proxy would always fail."""
    condition = parse_write_condition(value, None)
    assert condition is not None
    assert condition.holds(5)
    assert not condition.holds(7)


def test_a_star_requires_presence_or_absence() -> None:
    present, absent = parse_write_condition(b"*", None), parse_write_condition(None, b"*")
    assert present is not None
    assert absent is not None
    assert [present.holds(0), present.holds(5)] == [False, True]
    assert [absent.holds(0), absent.holds(5)] == [True, False]
    assert parse_write_condition(None, None) is None


def test_a_write_takes_one_condition_and_if_none_match_must_be_a_star() -> None:
    assert code_of(b"*", b"*") == "conflicting_conditions"
    assert code_of(b'"5"', b"x") == "conflicting_conditions"
    for value in (b'"5"', b'W/"5"', b"", b"*,*", b'*, "5"'):
        assert code_of(None, value) == "bad_etag"


@pytest.mark.parametrize(
    ("if_match", "if_none_match", "wanted"),
    [
        (None, b'"5"', False),
        (None, b'W/"5"', False),
        (None, b'"4", W/"5"', False),
        (None, b"*", False),
        (None, b'"4"', True),
        (None, b'"55"', True),
        (b'"5"', None, True),
        (b'"4","5"', None, True),
        (b"*", None, True),
        (b'"4"', None, None),
        (b'W/"5"', None, True),
        (b'W/"4"', None, None),
        (b'"5"', b'"5"', False),
        (b'"5"', b'"4"', True),
        (b'"4"', b'"5"', None),
        (b'"4"', b'"4"', None),
    ],
)
def test_read_conditions_give_200_304_or_412(
    if_match: bytes | None,
    if_none_match: bytes | None,
    wanted: bool | None,  # noqa: FBT001
) -> None:
    """RFC 9110 §13.2.2: If-Match comes first. ``wanted`` is None for 412."""
    conditions = parse_read_conditions(ConditionHeaders(if_match, if_none_match))
    assert conditions is not None
    if wanted is None:
        with pytest.raises(Problem) as rejected:
            conditions.should_send(5)
        assert (rejected.value.status, rejected.value.headers) == (412, b'ETag: "5"\r\n')
    else:
        assert conditions.should_send(5) is wanted

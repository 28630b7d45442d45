"""The binary pages of a listing."""

import pytest

from anchor.conventions.packed_pages import pack_page, unpack_page

ENTRIES = [(b"a", (b"\xff", 1, 2, 3, 4, 5, None)), (b"bc", (b"", 6, 7, 8, 9, 2**63, "expiry"))]


def test_the_layout_stays_what_released_clients_read():
    numbers = b"".join(number.to_bytes(8) for number in range(1, 6))
    head, offsets = bytes.fromhex("0000000e 0000000f 00000044"), "0000000c 0000000d 0000000e"
    assert (
        pack_page(ENTRIES[:1], b"n") == head + b"a\xffn" + bytes.fromhex(offsets) + numbers + b"\0"
    )


@pytest.mark.parametrize("next_key", [None, b"bc"])
@pytest.mark.parametrize("count", [0, 2])
def test_a_page_returns_what_was_packed(count, next_key):
    body = pack_page(ENTRIES[:count], next_key)
    rows, found_key = unpack_page(body)
    found = [(body[start:middle], body[middle:end], *rest) for start, middle, end, *rest in rows]
    assert (
        found
        == [(b"a", b"\xff", 1, 2, 3, 4, 5, False), (b"bc", b"", 6, 7, 8, 9, 2**63, True)][:count]
    )
    assert found_key == next_key


def test_a_page_of_another_size_is_rejected():
    body = pack_page(ENTRIES, b"bc")
    for damaged in (*(body[:size] for size in range(len(body))), body + body[-53:]):
        with pytest.raises(ValueError, match="the page"):
            unpack_page(damaged)

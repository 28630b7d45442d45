"""The expiry checks detect keys that expire too early or too late."""

from __future__ import annotations

from math import inf

import pytest

from tests.soak.services import LATE_SECONDS, Stay, early, late

WELL = Stay("k", 2, renewed_at=10.0, written_at=10.1, seen_at=12.5, gone_at=12.7)


@pytest.mark.parametrize(
    "stay",
    [
        WELL,
        WELL._replace(written_at=12.0),  # unacknowledged, so it may or may not have renewed the key
        WELL._replace(renewed_at=-inf),  # no write was acknowledged
        WELL._replace(seen_at=19 + LATE_SECONDS),  # the TTL restarted with the new leader
    ],
)
def test_keys_may_end_after_their_time(stay: Stay) -> None:
    assert early([stay]) == late([stay], healed_at=18.0) == []


def test_a_key_that_ends_early_is_found() -> None:
    """The TTL counts from the start of the last acknowledged write."""
    assert early([WELL._replace(gone_at=11.9)]) == [
        "k was gone 1.900 s after it was written for 2 s"
    ]


def test_a_key_that_does_not_end_is_found() -> None:
    stays = [WELL._replace(seen_at=22.5 + LATE_SECONDS, gone_at=inf)]
    assert late(stays, healed_at=18.0) == [f"k still existed {LATE_SECONDS + 2.5} s after its TTL"]

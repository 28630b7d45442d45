"""The expiry checks detect keys that expire too early or too late."""

from __future__ import annotations

from math import inf

import pytest

from tests.soak.workloads.services import (
    MAX_EXPIRY_DELAY_SECONDS,
    Registration,
    check_early_expiry,
    check_late_expiry,
)

pytestmark = pytest.mark.system

VALID = Registration("k", 2, renewed_at=10.0, written_at=10.1, seen_at=12.5, gone_at=12.7)


@pytest.mark.parametrize(
    "registration",
    [
        VALID,
        VALID._replace(
            written_at=12.0
        ),  # unacknowledged, so it may or may not have renewed the key
        VALID._replace(renewed_at=-inf),  # no write was acknowledged
        VALID._replace(
            seen_at=19 + MAX_EXPIRY_DELAY_SECONDS
        ),  # the TTL restarted with the new leader
    ],
)
def test_expiry_after_the_ttl_is_accepted(registration: Registration) -> None:
    assert (
        check_early_expiry([registration])
        == check_late_expiry([registration], healed_at=18.0)
        == []
    )


def test_early_expiry_is_detected() -> None:
    """The TTL counts from the start of the last acknowledged write."""
    assert check_early_expiry([VALID._replace(gone_at=11.9)]) == [
        "k was gone 1.900 s after it was written for 2 s"
    ]


def test_key_that_never_expires_is_detected() -> None:
    registrations = [VALID._replace(seen_at=22.5 + MAX_EXPIRY_DELAY_SECONDS, gone_at=inf)]
    assert check_late_expiry(registrations, healed_at=18.0) == [
        f"k still existed {MAX_EXPIRY_DELAY_SECONDS + 2.5} s after its TTL"
    ]

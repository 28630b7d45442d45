"""``retry``, which waits out an outage."""

import pytest

from anchor.client import ClientError
from anchor.client.core import backoff


def outage(*errors):
    """Return an action that raises these errors, and then succeeds."""
    remaining = list(errors)

    def action():
        if remaining:
            raise remaining.pop(0)
        return "done"

    return action


def test_only_the_first_error_of_an_outage_is_reported(monkeypatch):
    monkeypatch.setattr(backoff, "OUTAGE_SECONDS", (0, 0))
    errors, reported = [ClientError("first"), ClientError("second")], []
    assert backoff.retry(outage(*errors), lambda _: True, reported.append) == "done"
    assert reported == errors[:1]


def test_a_final_error_is_raised():
    with pytest.raises(ClientError):
        backoff.retry(outage(ClientError("final")), lambda _: False)


def test_an_error_after_the_deadline_is_raised():
    with pytest.raises(ClientError):
        backoff.retry(outage(ClientError("late")), lambda _: True, until=0)

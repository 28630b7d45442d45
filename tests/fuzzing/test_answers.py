"""What judges answers has to come to an end, whatever they are."""

from __future__ import annotations

import pytest

from tests.fuzzing.answers import taken_apart
from tests.fuzzing.campaign import limited
from tests.fuzzing.target import Finding


def test_a_head_of_many_fields_that_does_not_end_is_no_http() -> None:
    """If the blank behind a name can be read in two ways, each field doubles what is tried."""
    with limited(), pytest.raises(Finding, match="this is no HTTP"):
        taken_apart(b"HTTP/1.1 200 OK\r\n" + b"Name: value\r\n" * 100)

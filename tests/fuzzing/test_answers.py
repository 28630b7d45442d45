"""The response parser terminates on any input."""

from __future__ import annotations

import pytest

from tests.fuzzing.answers import taken_apart
from tests.fuzzing.campaign import limited
from tests.fuzzing.target import Finding


def test_a_head_of_many_fields_that_does_not_end_is_no_http() -> None:
    """An ambiguous pattern for the space after a name would backtrack exponentially."""
    with limited(), pytest.raises(Finding, match="not valid HTTP"):
        taken_apart(b"HTTP/1.1 200 OK\r\n" + b"Name: value\r\n" * 100)

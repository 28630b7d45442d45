"""The response parser terminates on any input."""

from __future__ import annotations

import pytest

from tests.fuzzing.campaign import time_limit
from tests.fuzzing.support.http_responses import parse_responses
from tests.fuzzing.target import Finding

pytestmark = pytest.mark.extended


def test_unterminated_head_with_many_fields_is_rejected_quickly() -> None:
    """An ambiguous pattern for the space after a name would backtrack exponentially."""
    with time_limit(), pytest.raises(Finding, match="not valid HTTP"):
        parse_responses(b"HTTP/1.1 200 OK\r\n" + b"Name: value\r\n" * 100)

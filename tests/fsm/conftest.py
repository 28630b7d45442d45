"""Fixtures of the state machine's tests."""

import pytest

from tests.support.fsm.separation import separating


@pytest.fixture(params=[False, True], ids=["whole", "separated"])
def separates(request):
    """Whether a test's stores are to split records. Values of one byte count as large."""
    with separating():
        yield request.param

"""Skips the tests of this directory if TLC and Java cannot be installed."""

import pytest

from tests.tla.checker import NoCheckerError, programs


@pytest.fixture(autouse=True)
def _checker() -> None:
    try:
        programs()
    except NoCheckerError as error:
        pytest.skip(str(error))

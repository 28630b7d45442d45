"""Runs one scenario. ``python3 -m tests.kubernetes`` runs all the others."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from tests.debian import NotFoundError
from tests.kubernetes import running

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.long
def test_clients_stay_consistent_while_pods_are_replaced(pyz: Path) -> None:
    try:
        reason = running.why_unavailable()
        failed = 0 if reason else running.run(["short"], pyz)
    except NotFoundError as error:
        reason, failed = str(error), 0
    if reason:
        pytest.skip(reason)
    assert not failed, "see the scenario's output"

"""Runs the short scenario, and each kind of witness. ``python3 -m tests.kubernetes`` runs any."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from tests.debian import NotFoundError
from tests.kubernetes import running, witnesses

if TYPE_CHECKING:
    from pathlib import Path

WITNESSES = list(witnesses.BY_KIND)


@pytest.mark.long
@pytest.mark.parametrize("name", ["short", *WITNESSES])
def test_clients_stay_consistent_while_pods_are_replaced(name: str, standalone: Path) -> None:
    try:
        reason = running.why_unavailable()
        failed = 0 if reason else running.run([name], standalone)
    except NotFoundError as error:
        reason, failed = str(error), 0
    if reason:
        pytest.skip(reason)
    assert not failed, "see the scenario's output"

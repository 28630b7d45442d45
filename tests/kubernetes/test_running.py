"""Runs one scenario. ``python3 -m tests.kubernetes`` runs all the others."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import pytest

from tests.debian import NotFoundError
from tests.kubernetes import running

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.long
def test_clients_notice_little_while_pods_come_and_go(pyz: Path) -> None:
    try:
        obstacle = running.obstacle()
        failed = 0 if obstacle else running.run(["short"], pyz)
    except NotFoundError as error:
        obstacle, failed = str(error), 0
    if obstacle:
        assert "CI" not in os.environ or os.geteuid() != 0, obstacle  # CI tries again as root
        pytest.skip(obstacle)
    assert not failed, "see the scenario's output"

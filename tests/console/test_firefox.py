"""Runs one story in Debian's Firefox."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.console.firefox import firefox_page
from tests.console.leader_change import save_while_the_leader_changes
from tests.support.cluster.processes import Cluster
from tests.support.programs.debian import NotFoundError

pytestmark = pytest.mark.extended


def test_a_save_outlasts_a_change_of_leader(cluster: Cluster, tmp_path: Path) -> None:
    try:
        with firefox_page(tmp_path) as page:
            save_while_the_leader_changes(page, cluster, "firefox/")
    except NotFoundError as error:
        pytest.skip(str(error))

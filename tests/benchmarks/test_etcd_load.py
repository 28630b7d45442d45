"""The load generator that uses etcd's Go client."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from tests.benchmarks.etcd_load import run_etcd_load
from tests.benchmarks.harness.cases import ETCD_KINDS, Case
from tests.cluster.processes import running_cluster

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.long
def test_every_workload_runs_without_errors(tmp_path: Path) -> None:
    """Requests that fail quickly would inflate the rate."""
    with running_cluster(tmp_path, 1) as cluster:
        url = f"http://127.0.0.1:{cluster.nodes[0].http_port}"
        for kind in sorted(ETCD_KINDS):
            result = run_etcd_load([url], Case(kind, 2), seconds=1)
            assert result.requests > 0, kind
            assert not result.errors, kind

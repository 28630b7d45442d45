"""The example alerts and Grafana dashboard use existing metrics and valid PromQL."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from prometheus_client import ProcessCollector

from anchor.node.monitoring.metric_definitions import SECTIONS
from tests.support.agent.discovery_programs import new_address, running
from tests.support.cli.processes import COMMAND, environment
from tests.support.cluster.secure import running_secure_cluster
from tests.support.docs.document import DOCUMENTS, commands_in
from tests.support.packaging.built_file import ROOT
from tests.support.programs.debian import require_packages
from tests.support.programs.prometheus import find_series, promtool
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.extended

ALERTS = ROOT / "examples/alerts.yml"
DASHBOARD = ROOT / "examples/grafana-dashboard.json"


def run_promtool(*arguments: str | Path) -> None:
    """Run promtool, which must succeed."""
    result = subprocess.run([promtool(), *arguments], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr


def queries_in(value: Any) -> Iterator[str]:
    """Yield all queries of a dashboard, at any depth."""
    if isinstance(value, dict):
        if isinstance(value.get("expr"), str):
            yield value["expr"]
        value = list(value.values())
    if isinstance(value, list):
        for each in value:
            yield from queries_in(each)


def dashboard_queries() -> list[str]:
    """Return the dashboard's queries with Grafana's variables substituted."""
    found = list(queries_in(json.loads(DASHBOARD.read_text())))
    return [
        query.replace("$__rate_interval", "1m").replace("$__interval", "1m").replace("$job", "j")
        for query in found
    ]


@pytest.fixture(scope="module")
def series() -> set[str]:
    """The names of all series that a node can export."""
    names = {
        metric.name + suffix
        for metrics in SECTIONS.values()
        for metric in metrics
        for suffix in (("_bucket", "_count", "_sum") if metric.kind == "histogram" else ("",))
    }
    process_families = ProcessCollector(registry=None).collect()
    return names | {sample.name for family in process_families for sample in family.samples}


@pytest.mark.parametrize("example", ["alerts.yml", "grafana-dashboard.json"])
def test_examples_use_only_existing_series(series: set[str], example: str) -> None:
    """An alert on a renamed metric would never fire."""
    text = (ROOT / "examples" / example).read_text()
    used = set(re.findall(r"\b(?:anchor|process)_[a-z0-9_]+\b", text))
    assert len(used) > 10
    assert used <= series


def test_single_value_panels_use_instant_queries() -> None:
    """A range query would show former leaders next to the current one."""
    panels = json.loads(DASHBOARD.read_text())["panels"]
    single = [panel for panel in panels if panel.get("options", {}).get("graphMode") == "none"]
    assert len(single) == 3
    assert all(target.get("instant") for panel in single for target in panel["targets"])


def test_alerts_fire_as_expected() -> None:
    run_promtool("check", "rules", ALERTS)
    run_promtool("test", "rules", ROOT / "tests/packaging/alerts.yml")


def values(address: str, query: str) -> list[dict[str, str]]:
    """Return the labels of each series that Prometheus finds for a query."""
    return [each["metric"] for each in find_series(address, query)]


def test_prometheus_scrapes_a_secure_node_as_the_manual_describes(tmp_path: Path) -> None:
    program = require_packages("trixie", "prometheus") / "usr/bin/prometheus"
    page = commands_in(DOCUMENTS["monitoring"])
    script = "\n".join(each.text for each in page if each.heading == "Collecting metrics")
    pki, address = create_pki(tmp_path / "pki", "node1"), new_address()
    with running_secure_cluster(pki, 1) as cluster:
        script = re.sub(r"host1:\S+", f"127.0.0.1:{cluster.nodes[0].http_port}", script)
        script = script.replace("./anchor.pyz", shlex.join(COMMAND))
        admin = environment() | {"ANCHOR_CA": "ca.crt", "ANCHOR_TOKEN_FILE": "admin.token"}
        subprocess.run(["sh", "-ec", script], cwd=pki, env=admin, check=True)
        run_promtool("check", "config", pki / "prometheus.yml")
        flags = f"--config.file={pki}/prometheus.yml", f"--web.listen-address={address}"
        with running([program, *flags], tmp_path):
            eventually("a scrape", lambda: values(address, "anchor_server_has_leader"))


def test_dashboard_queries_are_valid_promql(tmp_path: Path) -> None:
    queries = dashboard_queries()
    assert len(queries) > 20
    rules = [{"record": f"query:{number}", "expr": query} for number, query in enumerate(queries)]
    path = tmp_path / "rules.yml"
    path.write_text(json.dumps({"groups": [{"name": "dashboard", "rules": rules}]}))
    run_promtool("check", "rules", path)

"""The example alerts and Grafana dashboard use existing metrics and valid PromQL."""

from __future__ import annotations

import json
import re
import subprocess
from typing import TYPE_CHECKING, Any

import pytest
from falcon.testing import TestClient
from prometheus_client.parser import text_string_to_metric_families

from anchor.api.app import create_app
from anchor.api.auth.certificate_monitor import Certificate
from anchor.security.credentials import Credentials
from tests.api.fakes import FakeStore
from tests.node.fake_node import FakeNode
from tests.packaging.conftest import ROOT
from tests.prometheus import promtool
from tests.security.folders import files_in, made_in

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

ALERTS = ROOT / "examples/alerts.yml"
DASHBOARD = ROOT / "examples/grafana-dashboard.json"


def ask_promtool(*arguments: str | Path) -> None:
    """Run promtool, which must succeed."""
    result = subprocess.run([promtool(), *arguments], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr


def queries_in(value: Any) -> Iterator[str]:  # noqa: ANN401 - JSON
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
def series(tmp_path_factory: pytest.TempPathFactory) -> set[str]:
    """The names of all series that a leader with TLS exports."""
    node, store = FakeNode(), FakeStore()
    files = files_in(made_in(tmp_path_factory.mktemp("secure"), "n1") / "n1")
    certificate = Certificate(Credentials(files, "n1"), store.events)
    figures = [*node.figures(), *certificate.figures()]
    store.figures = lambda: figures  # type: ignore[method-assign]  # use a real node's metrics
    text = TestClient(create_app(store)).simulate_get("/metrics", headers={"Host": "h"}).text
    ends = {"counter": ["_total"], "histogram": ["_bucket", "_count", "_sum"]}
    return {
        family.name + end
        for family in text_string_to_metric_families(text)
        for end in ends.get(family.type, [""])
    }


@pytest.mark.parametrize("example", ["alerts.yml", "grafana-dashboard.json"])
def test_examples_ask_for_series_that_exist(series: set[str], example: str) -> None:
    """An alert on a renamed metric would never fire."""
    text = (ROOT / "examples" / example).read_text()
    asked = set(re.findall(r"\b(?:anchor|process)_[a-z0-9_]+\b", text))
    assert len(asked) > 10
    assert asked <= series


def test_single_figures_of_the_dashboard_are_as_of_now() -> None:
    """A range query would show former leaders next to the current one."""
    panels = json.loads(DASHBOARD.read_text())["panels"]
    single = [panel for panel in panels if panel.get("options", {}).get("graphMode") == "none"]
    assert len(single) == 3
    assert all(target.get("instant") for panel in single for target in panel["targets"])


def test_alerts_come_when_they_should() -> None:
    ask_promtool("check", "rules", ALERTS)
    ask_promtool("test", "rules", ROOT / "tests/packaging/alerts.yml")


def test_queries_of_the_dashboard_are_understood(tmp_path: Path) -> None:
    queries = dashboard_queries()
    assert len(queries) > 20
    rules = [{"record": f"query:{number}", "expr": query} for number, query in enumerate(queries)]
    path = tmp_path / "rules.yml"
    path.write_text(json.dumps({"groups": [{"name": "dashboard", "rules": rules}]}))
    ask_promtool("check", "rules", path)

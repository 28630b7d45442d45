"""The manual agrees with the catalog of metrics."""

from __future__ import annotations

import re

from anchor.node.monitoring.metrics import SECTIONS
from anchor.testing import plugin
from tests.docs import metrics_page
from tests.docs.pages import PAGES


def test_the_metrics_reference_is_current() -> None:
    assert metrics_page.PAGE.read_text() == metrics_page.render(), f"run {metrics_page.COMMAND}"


def test_every_metric_that_the_manual_names_exists() -> None:
    named = {name for page in PAGES for name in re.findall(r"`(anchor_\w+)", page.read_text())}
    named -= vars(plugin).keys()  # the pytest fixtures
    assert named == {metric.name for metrics in SECTIONS.values() for metric in metrics}

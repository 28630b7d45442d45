"""The metrics catalog, from which the manual's reference is generated."""

from __future__ import annotations

from anchor.node.monitoring.metric_definitions import METRICS, SECTIONS
from anchor.node.recorders.timing import Histogram
from tests.node.monitoring.fake_node import FakeNode
from tests.support.diagnostics.doctor_reports import witness_field


def test_node_exports_every_metric_that_is_not_the_apis() -> None:
    expected = [
        metric
        for title, section in SECTIONS.items()
        if not title.startswith(("Limits", "Services", "HTTP", "TLS"))
        for metric in section
    ]
    node = FakeNode()
    assert not [family for family in node.metrics() if "witness" in family.metric.name]
    node.witness = witness_field()
    assert [family.metric for family in node.metrics()] == expected


def test_samples_match_the_declared_type_and_labels() -> None:
    for metric, samples in FakeNode().metrics():
        for label, value in samples.items():
            assert bool(label) == bool(metric.labels), metric.name
            assert isinstance(value, Histogram) == (metric.kind == "histogram"), metric.name


def test_exactly_the_counters_end_in_total() -> None:
    for name, metric in METRICS.items():
        assert name.endswith("_total") == (metric.kind == "counter"), name

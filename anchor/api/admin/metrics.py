"""``GET /metrics``: node and HTTP metrics in the Prometheus text format.

``prometheus_client`` is not used until the first scrape: its counters cost microseconds per call,
and importing it can take longer than a heartbeat interval. The first scrape imports it in a thread,
so that the node keeps running.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING

import gevent

from anchor.node.monitoring.histograms import Durations

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    import falcon
    from prometheus_client import CollectorRegistry, Metric

    from anchor.api.net.request_counters import Traffic
    from anchor.api.net.subscribers import Listeners
    from anchor.api.store import Store
    from anchor.node.monitoring.metrics import Family


class Metrics:
    """``/metrics``."""

    def __init__(
        self, store: Store, traffic: Traffic, listeners: Listeners, refusals: Mapping[str, int]
    ) -> None:
        self._collector = NodeCollector(store, traffic, listeners, refusals)
        self._registry: CollectorRegistry | None = None

    def on_get(self, _req: falcon.Request, resp: falcon.Response) -> None:
        if self._registry is None:
            gevent.get_hub().threadpool.apply(importlib.import_module, ("prometheus_client",))
            self._registry = _registry(self._collector)
        from prometheus_client import exposition  # noqa: PLC0415 - see above

        resp.content_type = exposition.CONTENT_TYPE_PLAIN_0_0_4
        resp.set_header("Cache-Control", "no-store")
        resp.data = exposition.generate_latest(self._registry)


def _registry(collector: NodeCollector) -> CollectorRegistry:
    """Create a private registry, so that collectors in the global one are not exported."""
    from prometheus_client import CollectorRegistry, ProcessCollector  # noqa: PLC0415 - see above

    registry = CollectorRegistry()
    registry.register(collector)
    ProcessCollector(registry=registry)
    return registry


class NodeCollector:
    """Converts anchor's counters to ``prometheus_client`` metric families."""

    def __init__(
        self, store: Store, traffic: Traffic, listeners: Listeners, refusals: Mapping[str, int]
    ) -> None:
        self._store = store
        self._refusals = refusals
        self._traffic = traffic
        self._listeners = listeners

    def collect(self) -> Iterator[Metric]:
        """Yield the current value of every metric."""
        for family in self._store.figures():
            yield _metric(family)
        yield from self._front_door()

    def _front_door(self) -> Iterator[Metric]:
        from prometheus_client import metrics_core as core  # noqa: PLC0415 - see above

        answers = core.CounterMetricFamily(
            "anchor_http_requests_total",
            "Completed requests, by route and status.",
            labels=["route", "status"],
        )
        for labels, count in sorted(self._traffic.answers().items()):
            answers.add_metric(labels, count)
        yield answers
        refusals = core.CounterMetricFamily(
            "anchor_http_refusals_total",
            "Requests denied by authentication or authorization, by error code.",
            labels=["reason"],
        )
        for reason, count in sorted(self._refusals.items()):
            refusals.add_metric([reason], count)
        yield refusals
        board = self._traffic.board
        if board is not None:
            spent = core.CounterMetricFamily(
                "anchor_front_cpu_seconds_total",
                "CPU time of each frontend process (--workers).",
                labels=["front"],
            )
            for place, row in enumerate(board.fronts, 1):
                spent.add_metric([str(place)], row.cpu_seconds)
            yield spent
        connections = self._traffic.connections
        yield core.GaugeMetricFamily(
            "anchor_http_connections", "Open client connections.", len(connections or ())
        )
        yield core.GaugeMetricFamily(
            "anchor_http_event_listeners",
            "Clients waiting for an event.",
            self._listeners.count,
        )


def _metric(family: Family) -> Metric:
    from prometheus_client import metrics_core as core  # noqa: PLC0415 - see above

    name, meaning = family.name, family.meaning
    labels = [family.label] if family.label else []
    if family.kind == "histogram":
        histogram = core.HistogramMetricFamily(name, meaning, labels=labels)
        for label, durations in sorted(family.samples.items()):
            assert isinstance(durations, Durations)  # noqa: S101 - narrows the type
            histogram.add_metric([label][: len(labels)], _buckets(durations), durations.sum_seconds)
        return histogram
    kind = core.CounterMetricFamily if family.kind == "counter" else core.GaugeMetricFamily
    metric: core.CounterMetricFamily | core.GaugeMetricFamily = kind(name, meaning, labels=labels)
    for label, value in sorted(family.samples.items()):
        assert not isinstance(value, Durations)  # noqa: S101 - narrows the type
        metric.add_metric([label][: len(labels)], value)
    return metric


def _buckets(durations: Durations) -> Sequence[tuple[str, float]]:
    return [(_bound(bound), count) for bound, count in durations.cumulative()]


def _bound(seconds: float) -> str:
    return "+Inf" if seconds == float("inf") else f"{seconds:g}"

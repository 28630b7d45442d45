"""``GET /metrics``: node and HTTP metrics in the Prometheus text format.

``prometheus_client`` is not used until the first scrape: its counters cost microseconds per call,
and importing it can take longer than a heartbeat interval. The first scrape imports it in a thread,
so that the node keeps running.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING

import gevent

from anchor.node.monitoring.histograms import Histogram

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    import falcon
    from prometheus_client import CollectorRegistry, Metric

    from anchor.api.net.request_counters import RequestCounters
    from anchor.api.net.subscribers import Subscribers
    from anchor.api.store import Store
    from anchor.node.monitoring.metrics import Family


class MetricsResource:
    """``/metrics``."""

    def __init__(
        self,
        store: Store,
        counters: RequestCounters,
        subscribers: Subscribers,
        denials: Mapping[str, int],
    ) -> None:
        self._collector = NodeCollector(store, counters, subscribers, denials)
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
        self,
        store: Store,
        counters: RequestCounters,
        subscribers: Subscribers,
        denials: Mapping[str, int],
    ) -> None:
        self._store = store
        self._denials = denials
        self._counters = counters
        self._subscribers = subscribers

    def collect(self) -> Iterator[Metric]:
        """Yield the current value of every metric."""
        for family in self._store.figures():
            yield _to_prometheus(family)
        yield from self._http_metrics()

    def _http_metrics(self) -> Iterator[Metric]:
        from prometheus_client import metrics_core as core  # noqa: PLC0415 - see above

        responses = core.CounterMetricFamily(
            "anchor_http_requests_total",
            "Completed requests, by route and status.",
            labels=["route", "status"],
        )
        for labels, count in sorted(self._counters.totals().items()):
            responses.add_metric(labels, count)
        yield responses
        denials = core.CounterMetricFamily(
            "anchor_http_refusals_total",
            "Requests denied by authentication or authorization, by error code.",
            labels=["reason"],
        )
        for reason, count in sorted(self._denials.items()):
            denials.add_metric([reason], count)
        yield denials
        shared = self._counters.shared
        if shared is not None:
            cpu_time = core.CounterMetricFamily(
                "anchor_front_cpu_seconds_total",
                "CPU time of each frontend process (--workers).",
                labels=["front"],
            )
            for slot, row in enumerate(shared.frontends, 1):
                cpu_time.add_metric([str(slot)], row.cpu_seconds)
            yield cpu_time
        connections = self._counters.connections
        yield core.GaugeMetricFamily(
            "anchor_http_connections", "Open client connections.", len(connections or ())
        )
        yield core.GaugeMetricFamily(
            "anchor_http_event_listeners",
            "Clients waiting for an event.",
            self._subscribers.count,
        )


def _to_prometheus(family: Family) -> Metric:
    from prometheus_client import metrics_core as core  # noqa: PLC0415 - see above

    name, help_text = family.name, family.meaning
    labels = [family.label] if family.label else []
    if family.kind == "histogram":
        histogram = core.HistogramMetricFamily(name, help_text, labels=labels)
        for label, durations in sorted(family.samples.items()):
            assert isinstance(durations, Histogram)  # noqa: S101 - narrows the type
            histogram.add_metric([label][: len(labels)], _buckets(durations), durations.sum_seconds)
        return histogram
    kind = core.CounterMetricFamily if family.kind == "counter" else core.GaugeMetricFamily
    metric: core.CounterMetricFamily | core.GaugeMetricFamily = kind(name, help_text, labels=labels)
    for label, value in sorted(family.samples.items()):
        assert not isinstance(value, Histogram)  # noqa: S101 - narrows the type
        metric.add_metric([label][: len(labels)], value)
    return metric


def _buckets(durations: Histogram) -> Sequence[tuple[str, float]]:
    return [(_format_bound(bound), count) for bound, count in durations.cumulative()]


def _format_bound(seconds: float) -> str:
    return "+Inf" if seconds == float("inf") else f"{seconds:g}"

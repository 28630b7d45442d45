"""``GET /metrics``: node and HTTP metrics in the Prometheus text format.

``prometheus_client`` is not used until the first scrape: its counters cost microseconds per call,
and importing it can take longer than a heartbeat interval. The first scrape imports it in a thread,
so that the node keeps running.
"""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING, Any, cast

from anchor.api.admin.etcd_metrics import aliased_families, grpc_families
from anchor.api.admin.service_counts import with_few_labels
from anchor.conventions.instance_states import REPLACED, STATES
from anchor.conventions.text import printable
from anchor.diagnostics.applications import GAPS, gaps_of
from anchor.event_loop.yielding import import_in_thread, yielding
from anchor.node.monitoring.metrics import Family, family
from anchor.node.recorders.timing import Histogram
from anchor.security.token_review import count_tokens_to_replace

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    import falcon
    from prometheus_client import CollectorRegistry
    from prometheus_client import Metric as Samples

    from anchor.api.admin.key_searches import KeySearches
    from anchor.api.net.accounting import HttpAccounting
    from anchor.api.net.subscribers import Subscribers
    from anchor.api.store import ApiStore

_MAX_LABEL_CHARACTERS = 200


class MetricsHandler:
    """``/metrics``. It is also the collector of its own ``prometheus_client`` registry."""

    def __init__(
        self,
        store: ApiStore,
        accounting: HttpAccounting,
        subscribers: Subscribers,
        denials: Mapping[str, int],
        searches: KeySearches,
    ) -> None:
        self._store = store
        self._denials = denials
        self._searches = searches
        self._accounting = accounting
        self._subscribers = subscribers
        self._registry: CollectorRegistry | None = None

    def scrape(self, _req: falcon.Request, resp: falcon.Response) -> None:
        if self._registry is None:
            import_in_thread("prometheus_client")
            self._registry = _registry(self)
        from prometheus_client import exposition  # noqa: PLC0415 - see above

        resp.content_type = "text/plain; version=0.0.4; charset=utf-8"
        resp.set_header("Cache-Control", "no-store")
        resp.data = exposition.generate_latest(self._registry)

    def collect(self) -> Iterator[Samples]:
        """Return the current value of every metric."""
        from_keys = [*self._key_metrics()]  # first, because it may wait
        node, grpc_server = self._store.admin.metrics(), self._accounting.grpc_server
        grpc = () if grpc_server is None else grpc_families(grpc_server)
        own = [*node, *from_keys, *self._http_metrics()]
        return map(_to_prometheus, [*own, *aliased_families(node), *grpc])

    def _key_metrics(self) -> Iterator[Family]:
        results = self._searches.results()
        counts, states = with_few_labels(results["services"]["counts"]), (*STATES, REPLACED)
        samples = {(name, each): counts[name][each] for name in yielding(counts) for each in states}
        yield family("service_instances", samples)
        for state in ("failed", "paused"):
            rollouts = yielding(results["rollouts"][state])
            yield family(f"rollout_{state}", {_label(each["name"]): 1 for each in rollouts})
        jobs = yielding(results["jobs"]["problems"])
        yield family("job_problem", {(_label(each["name"]), each["state"]): 1 for each in jobs})
        gaps = {
            (name, reason): int(reason in gaps_of(search))
            for name, search in results.items()
            for reason in GAPS
        }
        yield family("search_incomplete", gaps)

    def _http_metrics(self) -> Iterator[Family]:
        accounting = self._accounting
        yield family("http_requests_total", accounting.totals())
        yield family("http_refusals_total", self._denials)
        yield family("http_connections", len(accounting.connections or ()))
        yield family("http_event_listeners", self._subscribers.count)
        accounts = self._store.authorizer.access.accounts
        yield family("auth_tokens_expiring", count_tokens_to_replace(accounts, time.time()))


def _label(name: str) -> str:
    return printable(name, _MAX_LABEL_CHARACTERS)


def _registry(collector: MetricsHandler) -> CollectorRegistry:
    """Create a private registry, so that collectors in the global one are not exported."""
    from prometheus_client import CollectorRegistry, ProcessCollector  # noqa: PLC0415 - see above

    registry = CollectorRegistry()
    registry.register(collector)
    ProcessCollector(registry=registry)
    return registry


def _to_prometheus(values: Family) -> Samples:
    from prometheus_client import metrics_core as core  # noqa: PLC0415 - see above

    name, kind, help_text, labels = values.metric
    samples = (
        ([*map(str, key if isinstance(key, tuple) else [key][: len(labels)])], value)
        for key, value in yielding(sorted(values.samples.items()))
    )
    if kind == "histogram":
        histogram = core.HistogramMetricFamily(name, help_text, labels=labels)
        for label_values, durations in samples:
            assert isinstance(durations, Histogram)  # noqa: S101 - narrows the type
            histogram.add_metric(label_values, _buckets(durations), durations.sum_seconds)
        return histogram
    create = core.CounterMetricFamily if kind == "counter" else core.GaugeMetricFamily
    metric: core.CounterMetricFamily | core.GaugeMetricFamily = create(
        name, help_text, labels=labels
    )
    for label_values, value in samples:
        assert not isinstance(value, Histogram)  # noqa: S101 - narrows the type
        metric.add_metric(label_values, value)
    # The library formats all samples in one loop, and there may be one for each job.
    metric.samples = cast("list[Any]", yielding(metric.samples))
    return metric


def _buckets(durations: Histogram) -> Sequence[tuple[str, float]]:
    return [
        ("+Inf" if bound == math.inf else f"{bound:g}", n) for bound, n in durations.cumulative()
    ]

"""``GET /metrics``: node and HTTP metrics in the Prometheus text format.

``prometheus_client`` is not used until the first scrape: its counters cost microseconds per call,
and importing it can take longer than a heartbeat interval. The first scrape imports it in a thread,
so that the node keeps running.
"""

from __future__ import annotations

import math
import time
from collections import Counter
from typing import TYPE_CHECKING, Any, cast

from anchor.api.admin.service_counts import REPLACED
from anchor.conventions.instance_states import STATES
from anchor.conventions.numeric_id import numeric_id
from anchor.conventions.text import printable
from anchor.etcd.errors import Code
from anchor.etcd.services.cluster import ETCD_VERSION
from anchor.event_loop.yielding import import_in_thread
from anchor.node.monitoring.metrics import METRICS, PREFIX, Family, Metric, family
from anchor.node.recorders.timing import Histogram
from anchor.security.token_review import count_tokens_to_replace

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    import falcon
    from prometheus_client import CollectorRegistry
    from prometheus_client import Metric as Samples

    from anchor.api.admin.key_searches import KeySearches
    from anchor.api.net.accounting import HttpAccounting
    from anchor.api.net.subscribers import Subscribers
    from anchor.api.store import ApiStore
    from anchor.etcd.grpc import GrpcServer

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
        counts, states = results["services"].get("counts", {}), (*STATES, REPLACED)
        samples = {(name, state): counts[name][state] for name in counts for state in states}
        yield family("service_instances", samples)
        failed = results["rollouts"].get("failed", ())
        names = (printable(each["name"], _MAX_LABEL_CHARACTERS) for each in failed)
        yield family("rollout_failed", dict.fromkeys(names, 1))

    def _http_metrics(self) -> Iterator[Family]:
        accounting = self._accounting
        yield family("http_requests_total", accounting.totals())
        yield family("http_refusals_total", self._denials)
        yield family("http_connections", len(accounting.connections or ()))
        yield family("http_event_listeners", self._subscribers.count)
        accounts = self._store.authorizer.access.accounts
        yield family("auth_tokens_expiring", count_tokens_to_replace(accounts, time.time()))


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
    samples = [
        ([*map(str, key if isinstance(key, tuple) else [key][: len(labels)])], value)
        for key, value in sorted(values.samples.items())
    ]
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
    return metric


def _buckets(durations: Histogram) -> Sequence[tuple[str, float]]:
    return [
        ("+Inf" if bound == math.inf else f"{bound:g}", n) for bound, n in durations.cumulative()
    ]


# --------------------------------------------------------------------- etcd metrics
# The series that etcd's standard alerts and Grafana dashboard use, under etcd's names.
#
# All are computed during a scrape, from anchor's own metrics and the gRPC server's counters. The
# manual's metrics reference is generated from ``ETCD_METRICS``, and lists what is left out.

_SIZE = "mvcc_db_total_size_in_use_in_bytes"
_QUOTA = "server_quota_backend_bytes"
_FAILED = "server_proposals_failed_total"
_CALL_LABELS = "grpc_type", "grpc_service", "grpc_method"
_BIDIRECTIONAL = {"/etcdserverpb.Watch/Watch", "/etcdserverpb.Lease/LeaseKeepAlive"}
_ALWAYS_EXPORTED = {Code.OK, Code.UNAVAILABLE}  # so that a failure rate is 0 rather than absent


def _alias(name: str, source: str = "", help_text: str = "") -> tuple[Metric, str]:
    """Return etcd's metric, and the name of the anchor metric that has its values."""
    original = METRICS[PREFIX + (source or name)]
    labels = ("To",) if original.labels == ("to",) else ()
    return Metric(f"etcd_{name}", original.kind, help_text or original.help, labels), original.name


_ALIASES = (
    _alias("server_has_leader"),
    _alias("server_is_leader"),
    _alias("server_leader_changes_seen_total"),
    _alias("server_proposals_committed_total"),
    _alias("server_proposals_applied_total"),
    _alias("server_proposals_pending"),
    _alias(_FAILED, help_text="Writes that failed or have an unknown outcome."),
    _alias(_QUOTA, help_text="The data size limit (--quota-bytes); absent if there is none."),
    _alias(
        "mvcc_db_total_size_in_bytes",
        _SIZE,
        "The size to which the quota applies, as in etcd: here, the live data without history.",
    ),
    _alias(_SIZE, help_text="The same value, because free space is reclaimed automatically."),
    _alias("disk_wal_fsync_duration_seconds"),
    _alias("network_peer_round_trip_time_seconds"),
    _alias("network_peer_sent_failures_total"),
    _alias("network_peer_sent_bytes_total"),
    _alias("network_peer_received_bytes_total"),
)
_RECEIVED = Metric(
    "etcd_network_client_grpc_received_bytes_total",
    "counter",
    "Bytes received from gRPC clients, including HTTP/2 framing.",
    (),
)
_SENT = Metric(
    "etcd_network_client_grpc_sent_bytes_total",
    "counter",
    "Bytes sent to gRPC clients, including HTTP/2 framing.",
    (),
)
_STARTED = Metric("grpc_server_started_total", "counter", "Started gRPC calls.", _CALL_LABELS)
_HANDLED = Metric(
    "grpc_server_handled_total",
    "counter",
    "Ended gRPC calls, by status.",
    (*_CALL_LABELS, "grpc_code"),
)

_VERSION = Metric(
    "etcd_server_version",
    "gauge",
    "1 for the etcd version that the node reports.",
    ("server_version",),
)
_DURATION = Metric(
    "etcd_server_request_duration_seconds",
    "histogram",
    "The latency of successful requests on all APIs: reads as Range, and writes as Put.",
    ("type", "success"),
)

ETCD_METRICS = (
    *(metric for metric, _ in _ALIASES),
    _VERSION,
    _DURATION,
    _RECEIVED,
    _SENT,
    _STARTED,
    _HANDLED,
)


def aliased_families(families: Iterable[Family]) -> Iterator[Family]:
    """Yield those of the node's metrics that etcd has too, with etcd's names and labels."""
    by_name = {each.metric.name: each.samples for each in families}
    yield Family(_VERSION, {ETCD_VERSION: 1})
    durations = by_name[f"{PREFIX}server_request_duration_seconds"]
    yield Family(
        _DURATION, {("Range", "true"): durations["read"], ("Put", "true"): durations["write"]}
    )
    for metric, source in _ALIASES:
        samples = by_name.get(source)
        # With a quota of 0, etcd's alerts would report a full database.
        if samples is None or (source == PREFIX + _QUOTA and not samples[""]):
            continue
        if metric.labels:
            samples = {f"{numeric_id(member):x}": value for member, value in samples.items()}
        elif source == PREFIX + _FAILED:
            samples = {"": sum(cast("Mapping[str, float]", samples).values())}
        yield Family(metric, samples)


def grpc_families(server: GrpcServer) -> Iterator[Family]:
    """Yield the metrics of the gRPC server."""
    yield Family(_RECEIVED, {"": server.resources.received_bytes})
    yield Family(_SENT, {"": server.resources.sent_bytes})
    started: Counter[Any] = Counter()
    labels_by_path = {}
    for path, is_streaming, count in server.open_calls():
        kind = "bidi_stream" if path in _BIDIRECTIONAL else "server_stream"
        labels_by_path[path] = (kind if is_streaming else "unary", *path[1:].split("/"))
        started[labels_by_path[path]] = count
    handled = {}
    for path, code, count in server.status_counts():
        if path and (count or code in _ALWAYS_EXPORTED):
            started[labels_by_path[path]] += count
            handled[*labels_by_path[path], _code_name(code)] = count
    yield Family(_STARTED, started)
    yield Family(_HANDLED, handled)


def _code_name(code: Code) -> str:
    """Return the name that grpc-go has for a status code."""
    special = {Code.OK: "OK", Code.CANCELLED: "Canceled"}
    return special.get(code) or code.name.title().replace("_", "")

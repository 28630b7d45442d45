"""The series that etcd's standard alerts and Grafana dashboard use, under etcd's names.

All are computed during a scrape, from anchor's own metrics and the gRPC server's counters. The
manual's metrics reference is generated from ``ETCD_METRICS``.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any, cast

from anchor.conventions.numeric_id import numeric_id
from anchor.etcd.errors import Code
from anchor.etcd.services.cluster import ETCD_VERSION
from anchor.node.monitoring.metric_definitions import METRICS, PREFIX, Metric
from anchor.node.monitoring.metrics import Family

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from anchor.etcd.grpc import GrpcServer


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

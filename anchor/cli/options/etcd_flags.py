"""Says what replaces each flag of the etcd server.

These are hints and not aliases, because most values differ too: etcd takes URLs where a node takes
addresses, and a node cannot open etcd's data directory.
"""

from __future__ import annotations

from fnmatch import fnmatchcase

_OMIT = "anchor has no such setting, so omit it"

# The first match applies. The names lack the prefix "experimental-", which etcd 3.6 dropped.
_HINTS = {
    "name": "use --id NAME",
    "data-dir": "use --dir with a new directory; see 'help etcd' to move etcd's data",
    "wal-dir": "omit it; the log is stored in --dir",
    "config-file": "use --config with a TOML file of anchor's options",
    "listen-client-urls listen-client-http-urls": "use --host HOST and --http-port PORT",
    "listen-peer-urls": "use --host HOST and --port PORT",
    "listen-metrics-urls metrics": "omit it; /metrics and the probes are served on --http-port",
    "advertise-client-urls": "use --http-advertise HOST:PORT",
    "initial-advertise-peer-urls": "use --advertise HOST:PORT",
    "initial-cluster discovery discovery-*": (
        "start the nodes with --peers HOST:PORT,..., and a new cluster with --bootstrap-expect N"
    ),
    "initial-cluster-state": "use --bootstrap-expect N for 'new', and only --peers for 'existing'",
    "initial-cluster-token": "omit it; the cluster ID is generated",
    "force-new-cluster": "use 'recover --dir PATH'",
    "heartbeat-interval": "use --heartbeat TIME, such as 100ms",
    "snapshot-count": "use --snapshot-entries N",
    "quota-backend-bytes": "use --quota-bytes SIZE",
    "auto-compaction-*": "use --history TIME, such as 1h; compaction is always automatic",
    "watch-progress-notify-interval": "use --watch-progress-interval TIME",
    "warning-*-duration": "use --slow-threshold TIME",
    "max-txn-ops": "the limit is fixed at 128 operations",
    "max-request-bytes": "the limit for etcd's clients is fixed at 1.5 MiB",
    "cors": "use --allow-origin URL,...",
    "debug log-package-levels": "use --log-level LEVEL",
    "logger": "use --log-format FORMAT",
    "log-outputs *log-rotation*": "omit it; the log goes to standard error",
    "auto-tls peer-auto-tls self-signed-cert-validity": "use 'secure new' and --secure DIR",
    "peer-client-cert-auth": "omit it; with TLS, peers always need a certificate",
    "client-cert-file client-key-file peer-client-cert-file peer-client-key-file": (
        "omit it; a node connects to its peers with --peer-cert-file and --peer-key-file"
    ),
    "*-crl-file client-cert-allowed-hostname host-whitelist cipher-suites tls-m??-version": (
        "anchor cannot apply this restriction; see 'help reference-security'"
    ),
    "enable-v2* v2-deprecation proxy proxy-*": "anchor has neither etcd's v2 API nor its proxy",
    "pre-vote enable-grpc-gateway": "omit it; this is always enabled",
    "bump-revision mark-compacted": "omit it; a restore always does this",
    "auth-token* bcrypt-cost peer-skip-client-san-verification": _OMIT,
    "backend-* *-defrag* compaction-* max-snapshots max-wals unsafe-no-fsync": _OMIT,
    "*corrupt-check* compact-hash-check-* downgrade-check-time strict-reconfig-check": _OMIT,
    "grpc-keepalive-* max-concurrent-streams raft-*-timeout socket-reuse-*": _OMIT,
    "*distributed-tracing* enable-pprof enable-lease-checkpoint* feature-gates": _OMIT,
    "initial-election-tick-advance max-learners snapshot-catchup-entries": _OMIT,
    "initial-memory-map-size memory-mlock txn-mode-*": _OMIT,
}


def etcd_hint(flag: str) -> str | None:
    """Return what to do instead, if etcd has this flag. Like etcd, accept one dash or two."""
    name = flag.lstrip("-").removeprefix("experimental-")
    for patterns, hint in _HINTS.items():
        if any(fnmatchcase(name, pattern) for pattern in patterns.split()):
            return hint
    return None

"""Defaults and limits that signatures and flags name without importing the feature itself."""

S3_SCHEME = "s3://"

MAX_KEY_BYTES = 4096
MAX_VALUE_BYTES_LIMIT = 3 << 20
"""A value, its key and the framing must fit in one 4 MiB gRPC message."""

LOCK_TTL_SECONDS = 15.0
"""The default time from a holder's death until its lock is released."""

MAX_LOCK_HOLDERS = 100_000
"""The most sessions that a cluster can be configured for. Each holder needs one."""

TICK_GRACE_SECONDS = 300.0
SERVICES_PREFIX = "services/"
INSTANCE_TTL_SECONDS = 10.0

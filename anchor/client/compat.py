"""Keeps the module paths and module-level names of earlier releases importable.

An old path is the same module object as the new one. An old name is a second reference to the
object, so assigning to it has no effect on the client. New code should use only the names that
:mod:`anchor.client` and :mod:`anchor.client.aio` export.
"""

from __future__ import annotations

import sys

_PACKAGE = "anchor.client"

MOVED_MODULES = {
    "addresses": "core.resolver",
    "answers": "core.responses",
    "asking": "core.operations",
    "blocking": "sync_io",
    "credentials": "core.credentials",
    "elections": "core.elections",
    "forking": "core.fork_safety",
    "holding": "core.lock_protocol",
    "members": "core.members",
    "retrying": "core.retry",
    "watching": "core.watch_resume",
    "writes": "core.idempotent_writes",
}
"""The current path for each old path, both relative to ``anchor.client``."""

RENAMED = {
    "aio.client": {"CALLS_AT_ONCE": "MAX_CONCURRENT_CALLS", "taking_turns": "limit_concurrency"},
    "aio.framing": {
        "HEAD_BYTES_MAX": "MAX_HEAD_BYTES",
        "LINE_BYTES_MAX": "MAX_LINE_BYTES",
        "written": "serialize_request",
    },
    "connections": {
        "IDLE_SECONDS_MAX": "MAX_IDLE_SECONDS",
        "IDLE_PER_ENDPOINT_MAX": "MAX_IDLE_PER_ENDPOINT",
        "Broken": "ConnectionBroken",
        "Answer": "Response",
        "Resending": "RetrySafety",
        "Connections": "ConnectionPool",
        "reason": "describe_error",
        "connect": "sync_io.connect",
    },
    "core.credentials": {"speaks_no_tls": "is_not_tls"},
    "core.elections": {"Succession": "LeaderObserver"},
    "core.fork_safety": {"Forked": "ForkAware", "tell_in_child": "reset_after_fork"},
    "core.idempotent_writes": {
        "RECOGNIZES_SINCE_PROTOCOL": "DEDUPLICATION_PROTOCOL",
        "UNMARKED_SECONDS": "SESSION_PROBE_SECONDS",
        "Writes": "IdempotentWriter",
    },
    "core.lock_protocol": {
        "RENEW_SHARE": "RENEW_FRACTION",
        "SAFE_SHARE": "SAFE_FRACTION",
        "GRACE_SHARE": "GRACE_FRACTION",
        "Line": "QueueSnapshot",
        "Lines": "LockQueue",
        "PlaceLost": "QueueEntryLost",
        "Holding": "LockProtocol",
    },
    "core.operations": {
        "ASK_LEADER_SECONDS": "LEADER_STATUS_SECONDS",
        "Settle": "Send",
        "Asking": "Operations",
    },
    "core.resolver": {
        "Found": "Resolution",
        "look_up": "resolve_host",
        "first_to_accept": "connect_to_first",
    },
    "core.responses": {
        "NOTHING_DONE": "NO_EFFECT_CODES",
        "NOT_HERE": "OTHER_NODE_CODES",
        "NONSENSE": "PARSE_ERRORS",
        "may_pass": "is_transient",
        "more_telling": "more_informative",
        "judge": "check_response",
    },
    "core.retry": {
        "BACKOFF_SECONDS_MAX": "MAX_BACKOFF_SECONDS",
        "SHARE": "ATTEMPT_FRACTION",
        "SHARE_SECONDS_MIN": "MIN_ATTEMPT_SECONDS",
        "MARGIN": "RETRY_MARGIN",
        "RESERVE": "RESERVE_FRACTION",
        "KEY_SECONDS": "KEY_RETRY_SECONDS",
        "ASK_SECONDS": "DISCOVERY_TIMEOUT_SECONDS",
        "ASK_AGAIN_SECONDS": "DISCOVERY_INTERVAL_SECONDS",
        "ASK_AGAIN_IN_NEED_SECONDS": "FAILURE_DISCOVERY_INTERVAL_SECONDS",
        "Span": "TimeBudget",
        "Calls": "RetryingCaller",
    },
    "core.watch_resume": {
        "SILENCE_SECONDS_MAX": "MAX_SILENCE_SECONDS",
        "Followed": "EventSource",
        "Following": "ResumingWatch",
    },
    "sessions": {
        "TTL_SECONDS_MAX": "MAX_TTL_SECONDS",
        "SAFE_SHARE": "SAFE_FRACTION",
        "Sessions": "SessionPool",
    },
    "sync_io": {
        "at_once": "run_sync",
        "connected": "connect_async",
        "sleeping": "as_async_sleep",
        "why_it_broke": "describe_read_error",
    },
}
"""By current module: the current name for each old name, with its module if that differs."""


def install() -> None:
    """Add the aliases. Both clients' packages call this after they have imported their modules."""
    for old_path, path in MOVED_MODULES.items():
        module = sys.modules[f"{_PACKAGE}.{old_path}"] = sys.modules[f"{_PACKAGE}.{path}"]
        setattr(sys.modules[_PACKAGE], old_path, module)
    for path, names in RENAMED.items():
        if f"{_PACKAGE}.{path}" not in sys.modules:  # the asyncio client is not imported yet
            continue
        for old_name, target in names.items():
            target_path, _, name = target.rpartition(".")
            value = getattr(sys.modules[f"{_PACKAGE}.{target_path or path}"], name)
            setattr(sys.modules[f"{_PACKAGE}.{path}"], old_name, value)

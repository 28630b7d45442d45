"""Keeps the module paths and module-level names of the releases up to 0.9.0 importable.

An old path is the same module object as the new one. An old name is a second reference to the
object, so assigning to it has no effect on the client. New code should use only the names that
:mod:`anchor.client` and :mod:`anchor.client.aio` export. Later releases offer only those, so a
module or name that was added after 0.9.0 needs no alias when it moves.
"""

from __future__ import annotations

import sys

from anchor.client import sync_io
from anchor.client.core import attempts, backoff, lock_queue, retry
from anchor.client.discovery import plan
from anchor.client.http import base_io, connections, framing, hedging, pool

_PREFIX = "anchor.client."

MOVED_MODULES = {
    "addresses": "http.resolver",
    "aio.awaitable": "core.awaitable",
    "aio.framing": "http.framing",
    "aio.history": "aio.iterators",
    "aio.items": "aio.iterators",
    "aio.paging": "aio.iterators",
    "aio.sockets": "aio.connection",
    "aio.ticks": "aio.iterators",
    "aio.watch": "aio.iterators",
    "answers": "http.responses",
    "asking": "core.operations",
    "base_io": "http.base_io",
    "blocking": "sync_io",
    "config.callbacks": "config.follower",
    "config.prober": "config.follower",
    "config.runtime": "config.mirror",
    "config.threads": "config.blocking",
    "config.tree": "config.snapshot",
    "config.view": "config.mirror",
    "connections": "http.connections",
    "core.arguments": "http.arguments",
    "core.credentials": "http.credentials",
    "core.fork_safety": "http.fork_safety",
    "core.idempotent_writes": "core.sessions",
    "core.log_index": "http.log_index",
    "core.members": "core.operations.cluster",
    "core.old_nodes": "http.old_nodes",
    "core.operations.factories": "factories",
    "core.resolver": "http.resolver",
    "core.responses": "http.responses",
    "core.token_file": "http.token_file",
    "credentials": "http.credentials",
    "discovery.keeper": "discovery.manager",
    "elections": "core.elections",
    "endpoints": "http.endpoints",
    "forking": "http.fork_safety",
    "framing": "http.framing",
    "hedging": "http.hedging",
    "history.blocking": "iterators",
    "history.changes": "entries",
    "history.queries": "history.reader",
    "holding": "core.lock_protocol",
    "items": "core.items",
    "items.blocking": "iterators",
    "items.reader": "core.items",
    "members": "core.operations.cluster",
    "paging": "iterators",
    "pool": "http.pool",
    "retrying": "core.retry",
    "sessions": "core.sessions",
    "sockets": "sync_io",
    "ticks.blocking": "iterators",
    "ticks.cron": "ticks.schedule",
    "ticks.record": "ticks.protocol",
    "ticks.zones": "ticks.schedule",
    "watch": "iterators",
    "watching": "core.watch_resume",
    "writes": "core.sessions",
}
"""The current path for each old path, both relative to ``anchor.client``.

A package must be listed before its modules.
"""

RENAMED = {
    "ASK_AGAIN_IN_NEED_SECONDS": "REDISCOVERY_SECONDS",
    "ASK_AGAIN_SECONDS": "DISCOVERY_INTERVAL_SECONDS",
    "ASK_LEADER_SECONDS": "LEADER_STATUS_SECONDS",
    "ASK_SECONDS": "DISCOVERY_TIMEOUT_SECONDS",
    "Answer": "Response",
    "Asking": "Operations",
    "BACKOFF_SECONDS_MAX": "MAX_BACKOFF_SECONDS",
    "Broken": "ConnectionBroken",
    "CALLS_AT_ONCE": "MAX_CONCURRENT_CALLS",
    "Calls": "RetryingCaller",
    "Claim": "RegistrationState",
    "Connections": "ConnectionPool",
    "Followed": "EventSource",
    "Following": "ResumingWatch",
    "Forked": "ForkAware",
    "Found": "Resolution",
    "GRACE_SHARE": "GRACE_FRACTION",
    "HEAD_BYTES_MAX": "MAX_HEAD_BYTES",
    "Holding": "LockProtocol",
    "IDLE_PER_ENDPOINT_MAX": "MAX_IDLE_PER_ENDPOINT",
    "IDLE_SECONDS_MAX": "MAX_IDLE_SECONDS",
    "KEY_SECONDS": "KEY_RETRY_SECONDS",
    "Keeper": "RegistrationManager",
    "LINE_BYTES_MAX": "MAX_LINE_BYTES",
    "Line": "QueueSnapshot",
    "Lines": "LockQueue",
    "MARGIN": "RETRY_MARGIN",
    "NONSENSE": "PARSE_ERRORS",
    "NOTHING_DONE": "NO_EFFECT_CODES",
    "NOT_HERE": "OTHER_NODE_CODES",
    "PlaceLost": "QueueEntryLost",
    "RECOGNIZES_SINCE_PROTOCOL": "DEDUPLICATION_PROTOCOL",
    "RENEW_SHARE": "RENEW_FRACTION",
    "RESERVE": "RESERVE_FRACTION",
    "Record": "RegistrationState",
    "Resending": "RetrySafety",
    "SAFE_SHARE": "SAFE_FRACTION",
    "SHARE": "ATTEMPT_FRACTION",
    "SHARE_SECONDS_MIN": "MIN_ATTEMPT_SECONDS",
    "SILENCE_SECONDS_MAX": "MAX_SILENCE_SECONDS",
    "Sessions": "SessionPool",
    "Settle": "Send",
    "Span": "TimeBudget",
    "Step": "Plan",
    "Succession": "LeaderObserver",
    "TTL_SECONDS_MAX": "MAX_TTL_SECONDS",
    "UNMARKED_SECONDS": "SESSION_PROBE_SECONDS",
    "Wish": "DesiredState",
    "Writes": "IdempotentWriter",
    "at_once": "run_sync",
    "connected": "connect_async",
    "first_to_accept": "connect_to_first",
    "judge": "check_response",
    "look_up": "resolve_host",
    "may_pass": "is_transient",
    "more_telling": "more_informative",
    "reason": "describe_error",
    "sleeping": "as_async_sleep",
    "speaks_no_tls": "is_not_tls",
    "taking_turns": "limit_concurrency",
    "tell_in_child": "reset_after_fork",
    "why_it_broke": "describe_read_error",
    "written": "serialize_request",
}
"""The current name for each old name. The alias is added to every module that has the name."""

_MOVED_TO_POOL = (
    "ConnectionPool",
    "LEADER_CHECK_SECONDS",
    "MAX_IDLE_PER_ENDPOINT",
    "MAX_IDLE_SECONDS",
    "MIN_SILENCE_SECONDS",
    "SILENCE_FRACTION",
    "SILENCE_SECONDS",
    "SLOW_MEMORY_SECONDS",
)


def install() -> None:
    """Add the aliases. Both clients' packages call this after they have imported their modules."""
    modules = {name: each for name, each in sys.modules.copy().items() if name.startswith(_PREFIX)}
    for old_path, path in MOVED_MODULES.items():
        parent, _, name = (_PREFIX + old_path).rpartition(".")
        if parent in sys.modules:  # the asyncio client may not be imported yet
            sys.modules[_PREFIX + old_path] = modules[_PREFIX + path]
            setattr(sys.modules[parent], name, modules[_PREFIX + path])
    for name in ("BACKOFF_SECONDS", "MAX_BACKOFF_SECONDS"):
        setattr(retry, name, getattr(backoff, name))
    for name in ("RESERVE_FRACTION", "RETRY_MARGIN"):
        setattr(retry, name, getattr(attempts, name))
    for name in _MOVED_TO_POOL:
        setattr(connections, name, getattr(pool, name))
    vars(connections)["MAX_HEDGES"] = hedging.MAX_HEDGES
    vars(framing)["serialize_request"] = connections.serialize_request
    if aio_connection := modules.get(_PREFIX + "aio.connection"):
        for name in ("MAX_HEAD_BYTES", "MAX_LINE_BYTES", "Body", "Head", "take_head"):
            setattr(aio_connection, name, getattr(framing, name))
        vars(aio_connection)["Stream"] = base_io.Stream
    vars(sync_io)["describe_read_error"] = connections.describe_error
    for names in map(vars, modules.values()):
        names.update({old: names[new] for old, new in RENAMED.items() if new in names})
    vars(plan)["Found"] = plan.StoredKey
    vars(connections)["connect"] = sync_io.connect
    vars(modules[_PREFIX + "core.lock_protocol"])["Line"] = lock_queue.QueueSnapshot

"""Finds storage errors in the apiserver's log."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from pathlib import Path

# The apiserver logs warnings and errors with the prefixes W, E and F, and its etcd client in JSON.
_PROBLEM = re.compile(r'[WEF]\d{4} |\{"level":"(?!info|debug)')
_STORAGE = re.compile(
    r"etcd|grpc|rpc error|mvcc|storage|cacher|resource ?version|compact"
    r"| (?:watcher|store|watch_cache|lease_manager|progress|stats|reflector|status)\.go:",
    re.IGNORECASE,
)
# With etcd too, the apiserver logs the connections and requests that it abandons itself, and each
# list that a client requests at a compacted revision.
_HARMLESS = re.compile(
    r"Skipping API |operation was canceled|context canceled|use of closed network connection"
    r"|the client connection is closing|KV/Range.*required revision has been compacted"
)

# The errors that each fault explains. A leadership transfer never leaves clients without a leader.
RESTART = "connection refused|connection reset by peer|broken pipe|: EOF|etcdserver: leader changed"
LEADER_KILL = f"{RESTART}|etcdserver: no leader|etcdserver: request timed out"
RESTORE = "watch chan error: .*required revision has been compacted"

# The apiserver has fixed timeouts of a few seconds, which starved processes exceed on any store.
# A starved apiserver also misses the node's time limit for a connection's first request.
_TIMEOUT = re.compile(
    "context deadline exceeded|request timed out|Too large resource version"
    "|failed to write client preface"
)
_OVERLOAD_PER_CORE = 4  # runnable processes


class StorageLog:
    """Reads a log in parts, so that each phase of a test is judged by its own faults."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._offset = 0

    def new_errors(self) -> list[str]:
        """Return the storage errors that were logged since the last call."""
        text = self._path.read_bytes()[self._offset :]
        text = text[: text.rfind(b"\n") + 1]
        self._offset += len(text)
        return list(filter(is_storage_error, text.decode(errors="replace").splitlines()))


def is_storage_error(line: str) -> bool:
    """Return whether a log line reports a problem with the store."""
    return bool(_PROBLEM.match(line) and _STORAGE.search(line) and not _HARMLESS.search(line))


def unexplained(errors: Iterable[object], fault: str) -> list[str]:
    """Return the errors that ``RESTART``, ``LEADER_KILL`` or ``RESTORE`` does not explain."""
    return [str(error) for error in errors if not re.search(fault, str(error))]


def without_overload(errors: Iterable[object]) -> list[str]:
    """Return the errors, except for timeouts if this machine is overloaded."""
    is_overloaded = max(os.getloadavg()[:2]) > _OVERLOAD_PER_CORE * (os.cpu_count() or 1)
    return [text for text in map(str, errors) if not (is_overloaded and _TIMEOUT.search(text))]

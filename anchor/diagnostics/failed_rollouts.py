"""Finds the failed rollouts below ``rollouts/`` in the local state, for ``doctor`` and metrics."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from anchor.conventions.rollouts import BROKEN, UNHEALTHY, USUAL_PREFIX
from anchor.diagnostics.local_rollouts import LocalRollouts, range_of
from anchor.security.permissions import intersect_ranges, prefix_range

if TYPE_CHECKING:
    from anchor.conventions.rollouts import Status
    from anchor.fsm import KeyRange
    from anchor.node.store import Store

_MAX_ROLLOUTS = 20
_MAX_REASONS = 3  # for the pause of one rollout


def find_failed_rollouts(
    store: Store, readable: tuple[KeyRange, ...]
) -> tuple[dict[str, object], list[KeyRange]]:
    """Return the ``failed`` rollouts, and the keys on which that depends. Raises NodeError.

    Other rollouts may be ``paused``, or have a ``broken`` host. Some may be missing if a prefix is
    ``denied``, or if the search ``is_truncated``.
    """
    everything = prefix_range(USUAL_PREFIX)
    within = intersect_ranges(readable, (everything,))
    found = LocalRollouts(store, within)
    reported = (root for root, hosts in found.statuses.items() if any(map(_has_problem, hosts)))
    failed, broken, paused = [], [], []
    for root in sorted({*found.failures, *reported}):
        name, (snapshot, _) = os.fsdecode(root[:-1]), found.snapshot(root)
        if host := snapshot.obstacle:
            failed.append({"name": name, "host": host.host, "state": host.state})
            continue
        paused += [{"name": name, "reason": each} for each in snapshot.pauses[:_MAX_REASONS]]
        if names := [each.host for each in snapshot.hosts if each.state == BROKEN]:
            broken.append({"name": name, "host": names[0], "others": len(names) - 1})
    result: dict[str, object] = {
        "failed": failed[:_MAX_ROLLOUTS],
        "broken": broken[:_MAX_ROLLOUTS],
        "paused": paused[:_MAX_ROLLOUTS],
        "denied": [] if everything in within else [USUAL_PREFIX.decode()],
        "is_truncated": found.is_truncated,
    }
    return result, [everything, *map(range_of, found.digests)]


def _has_problem(host: Status) -> bool:
    return host.is_obstacle or host.is_paused or host.state in {BROKEN, UNHEALTHY}

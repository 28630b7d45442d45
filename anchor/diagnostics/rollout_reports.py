"""Describes rollouts for ``GET /rollouts``, as the ``rollout`` subcommand does."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from typing import TYPE_CHECKING

from anchor.conventions.rollout_causes import Command, Step, command_words
from anchor.conventions.rollouts import PARTS, USUAL_PREFIX, state_of
from anchor.diagnostics.local_rollouts import LocalHistory, LocalRollouts, UnreadableError
from anchor.node.reads.history import time_text
from anchor.security.permissions import intersect_ranges, merge_ranges, prefix_range
from anchor.settings import split_run

if TYPE_CHECKING:
    from anchor.fsm import KeyRange
    from anchor.fsm.queries import LoggedChange
    from anchor.node.store import Store

MAX_ROLLOUTS = 100
HISTORY_SECONDS = 5.0  # for all searches of one request
_HOST_FIELDS = "host", "revision", "state", "error"


def describe_rollouts(
    store: Store, readable: tuple[KeyRange, ...], name: bytes | None
) -> dict[str, object]:
    """Describe the rollout with a name, or all below ``rollouts/``. Raises NodeError."""
    wanted = None if name is None else name.rstrip(b"/") + b"/"
    prefixes = [wanted + part for part in PARTS] if wanted else [USUAL_PREFIX]
    ranges = merge_ranges(map(prefix_range, prefixes))
    within = intersect_ranges(readable, ranges)
    found = LocalRollouts(store, within)
    in_use = (root for root, each in found.by_root.items() if each.statuses or each.failures)
    roots = sorted(root for root in in_use if wanted in {None, root})
    deadline = time.monotonic() + HISTORY_SECONDS
    return {
        "rollouts": [
            _describe(found, root, LocalHistory(store, found.by_root[root].proven, deadline))
            for root in roots[:MAX_ROLLOUTS]
        ],
        "restricted": within != ranges,
        "truncated": found.is_truncated or len(roots) > MAX_ROLLOUTS,
    }


def _describe(found: LocalRollouts, root: bytes, history: LocalHistory) -> dict[str, object]:
    name, (snapshot, is_verified) = os.fsdecode(root[:-1]), found.snapshot(root)
    hosts, change, steps = snapshot.hosts, None, []
    if obstacle := snapshot.obstacle:
        try:
            cause = snapshot.cause_of(obstacle, history)
        except UnreadableError:
            text = "To find the failed change, a user who may read the hosts' keys can run:"
            steps = [Step(text, Command(command_words("rollout", name)))]
        else:
            steps = [*snapshot.steps(name, obstacle, cause)]
            change = cause and {
                "first": _write_fields(cause.first_revision, cause.first or cause.last),
                "last": _write_fields(cause.revision, cause.last),
                "writes": [_write_fields(each.revision, each) for each in cause.writes],
                "truncated": cause.is_truncated,
                "prefixes": cause.prefixes,
            }
    else:
        steps = [*snapshot.waiting_steps(name)]
    with suppress(UnreadableError):  # The hosts' own revisions are nearly always the same.
        hosts = [*snapshot.with_last_changes(history)]
    return {
        "name": name,
        "state": state_of(hosts),
        "verified": is_verified,
        "hosts": [{field: getattr(each, field) for field in _HOST_FIELDS} for each in hosts],
        "pauses": snapshot.pauses,
        "change": change,
        "steps": [
            {"text": text, "command": command and command._asdict()} for text, command in steps
        ],
    }


def _write_fields(revision: int, write: LoggedChange | None) -> dict[str, object]:
    if write is None:
        return {"revision": revision, "time": None, "author": None, "message": None}
    stamp = write.stamp
    time, message = time_text(stamp.time_ms), split_run(stamp.message)[0] or None
    return {"revision": revision, "time": time, "author": stamp.author, "message": message}

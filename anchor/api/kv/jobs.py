"""``GET /jobs`` lists scheduled jobs with their states. ``/doctor`` searches them too."""

from __future__ import annotations

import json
import math
import os
import time
from typing import TYPE_CHECKING

from anchor.api.http.responses import send
from anchor.api.http.target import parse_choice, parse_query
from anchor.api.http.wsgi import raw_query
from anchor.api.kv.collection import request_consistency
from anchor.api.kv.listing import MAX_PAGE_SIZE, page_response, parse_limit
from anchor.conventions.jobs import KEY_SUFFIX, UNKNOWN, USUAL_PREFIX, Job, parse_job
from anchor.conventions.json_fields import bytes_to_text
from anchor.event_loop.yielding import Yielder
from anchor.fsm import ListedKey, ListQuery
from anchor.node.consistency import Consistency
from anchor.security.permissions import intersect_ranges, prefix_range

if TYPE_CHECKING:
    from collections.abc import Iterator

    import falcon

    from anchor.api.limits import Limits
    from anchor.fsm import KeyRange
    from anchor.node.reads.listing import KeyPage
    from anchor.node.store import Store

_MAX_RECORD_BYTES = 16 << 10  # A larger value is no record, and would take long to parse.
_MAX_PROBLEMS = 20
_SEARCH_TIMEOUT_SECONDS = 1.0


def list_jobs(store: Store, limits: Limits, req: falcon.Request, resp: falcon.Response) -> None:
    """Return a page of jobs, which may be empty before the end; raises Problem or NodeError."""
    consistency = request_consistency(req)
    parameters = parse_query(raw_query(req), ("prefix", "after", "limit", "readable"))
    prefix, after = parameters.get("prefix", b""), parameters.get("after", b"")
    query = ListQuery(prefix, after, with_values=True, contains=KEY_SUFFIX)
    if parse_choice(parameters, "readable", b"false", b"true"):
        query = query._replace(within=(prefix_range(prefix),))
    page = store.reads.keys(query, parse_limit(parameters), consistency, limits.request_timeout)
    jobs = [_describe(job) for job in _jobs_in(page)]
    send(page_response("jobs", json.dumps(jobs, ensure_ascii=False), page), resp)
    resp.set_header("Cache-Control", "no-store")
    resp.set_header("X-Consistency", consistency.value)


def search_jobs(
    store: Store, readable: tuple[KeyRange, ...]
) -> tuple[dict[str, object], list[KeyRange]]:
    """Return the ``problems`` of the jobs below ``jobs/``, and their inputs. Raises NodeError.

    Some may be missing if that prefix is ``denied``, or if the search ``is_truncated``. The result
    ``expires`` at a Unix time, if a job can then become overdue or lost without a write.
    """
    everything = prefix_range(USUAL_PREFIX)
    jobs, is_truncated = [], False
    if within := intersect_ranges(readable, (everything,)):
        query = ListQuery(USUAL_PREFIX, with_values=True, contains=KEY_SUFFIX, within=within)
        page = store.reads.keys(query, MAX_PAGE_SIZE, Consistency.STALE, _SEARCH_TIMEOUT_SECONDS)
        jobs, is_truncated = list(_jobs_in(page)), page.next_after is not None
    problems = [
        {"name": os.fsdecode(job.name), "state": job.state, "problem": problem}
        for job in jobs
        if (problem := job.problem)
    ]
    stable_ms = min((job.stable_ms for job in jobs), default=math.inf)
    result: dict[str, object] = {
        "problems": problems[:_MAX_PROBLEMS],
        "denied": [] if everything in within else [USUAL_PREFIX.decode()],
        "without_outcome": sum(job.state == UNKNOWN for job in jobs),
        "is_truncated": is_truncated,
        "expires": None if stable_ms == math.inf else stable_ms / 1000,
    }
    return result, [everything]


def _jobs_in(page: KeyPage) -> Iterator[Job]:
    now_ms, yielder = int(1000 * time.time()), Yielder()
    for key in page.keys:
        yielder.maybe_yield()
        if not (isinstance(key, ListedKey) and key.entry) or key.size_bytes > _MAX_RECORD_BYTES:
            continue
        if job := parse_job(key.name, key.entry.value, page.position.revision, now_ms):
            yield job


def _describe(job: Job) -> dict[str, object]:
    name, encoding = bytes_to_text(job.name)
    return {"name": name, "name_encoding": encoding, **job.to_json()}

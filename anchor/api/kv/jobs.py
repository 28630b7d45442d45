"""``GET /jobs`` lists scheduled jobs with their states. ``/doctor`` searches them too."""

from __future__ import annotations

import json
import math
import os
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.api.http.responses import send
from anchor.api.http.target import parse_choice, parse_query
from anchor.api.http.wsgi import raw_query
from anchor.api.kv.collection import request_consistency
from anchor.api.kv.listing import page_response, parse_limit
from anchor.conventions.jobs import (
    KEY_SUFFIX,
    USUAL_PREFIX,
    Job,
    Record,
    job_of,
    parse_job,
)
from anchor.conventions.json_fields import bytes_to_text
from anchor.diagnostics.record_index import RecordIndex, keys_within
from anchor.event_loop.yielding import Yielder, yielding
from anchor.fsm import ListedKey, ListQuery
from anchor.security.permissions import prefix_range

if TYPE_CHECKING:
    from collections.abc import Iterator

    import falcon

    from anchor.api.limits import Limits
    from anchor.fsm import KeyRange
    from anchor.node.reads.listing import KeyPage
    from anchor.node.store import Store

_MAX_RECORD_BYTES = 16 << 10  # A larger value is no record, and would take long to parse.
MAX_JOBS = 10_000  # in the search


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


class JobSearch:
    """The ``problems`` of the jobs below ``jobs/``, and how many of the ``total`` are ``ok``."""

    def __init__(self) -> None:
        self.ranges: tuple[KeyRange, ...] = (prefix_range(USUAL_PREFIX),)
        self.is_truncated, self.expires = False, math.inf
        self._index = RecordIndex(USUAL_PREFIX, MAX_JOBS, _is_job_key, _if_record)
        self._verdicts: dict[bytes, _Verdict] = {}
        self._keys: list[bytes] = []  # of all verdicts, in order
        self._problem_keys: list[bytes] = []
        self._ok_keys: list[bytes] = []

    def update(self, store: Store, revision: int) -> None:
        """Decide again on the jobs whose record has changed, or whose deadline has passed."""
        index = self._index
        index.update(store, revision)
        now = time.time()
        if not index.stale and now <= self.expires:
            return
        verdicts = {}
        for key in yielding(sorted(index.groups)):
            verdict = self._verdicts.get(key)
            if verdict is None or key in index.stale or now > verdict.expires:
                verdict = _decide(key, index.groups[key][key], revision, now)
            verdicts[key] = verdict
        index.stale.clear()
        self._verdicts, self._keys = verdicts, [*verdicts]
        self._problem_keys = [key for key, each in verdicts.items() if each.problem]
        self._ok_keys = [key for key, each in verdicts.items() if each.is_ok]
        self.expires = min((each.expires for each in verdicts.values()), default=math.inf)
        self.is_truncated = index.end is not None

    def view(self, readable: tuple[KeyRange, ...]) -> dict[str, Any]:
        """Return the result for the jobs whose records are readable."""
        problems = keys_within(self._problem_keys, readable)
        return {
            "problems": [self._verdicts[key].problem for key in problems],
            "ok": len(keys_within(self._ok_keys, readable)),
            "total": len(keys_within(self._keys, readable)),
        }


class _Verdict(NamedTuple):
    is_ok: bool
    problem: dict[str, str] | None
    expires: float


def _decide(key: bytes, record: Record, revision: int, now: float) -> _Verdict:
    job = job_of(key.removesuffix(KEY_SUFFIX), record, revision, int(1000 * now))
    problem = None
    if text := job.problem:
        problem = {"name": os.fsdecode(job.name), "state": job.state, "problem": text}
    return _Verdict(job.is_ok, problem, job.stable_ms / 1000)


def _is_job_key(key: bytes) -> bool:
    return key.endswith(KEY_SUFFIX)


def _if_record(key: bytes, value: bytes) -> tuple[bytes, Record] | None:
    with suppress(ValueError):
        return (key, Record.decode(value)) if len(value) <= _MAX_RECORD_BYTES else None
    return None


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

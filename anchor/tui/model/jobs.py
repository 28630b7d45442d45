"""Parses the response of ``/jobs``, and sorts problems first."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.client.http.responses import bytes_of

if TYPE_CHECKING:
    from collections.abc import Mapping


class JobRow(NamedTuple):
    """A job with its newest run. That run has no ``end`` or ``exit_code`` until it has finished."""

    name: bytes
    state: str
    schedule: str
    problem: str = ""
    next: datetime | None = None
    host: str = ""
    start: datetime | None = None
    end: datetime | None = None
    exit_code: int | None = None
    note: str = ""


class JobPage(NamedTuple):
    """Some jobs."""

    rows: tuple[JobRow, ...] = ()
    has_more: bool = False


def parse_jobs(document: Mapping[str, Any]) -> JobPage:
    """Parse a response; raises KeyError, TypeError or ValueError."""
    rows = sorted(map(_parse_job, document["jobs"]), key=lambda row: not row.problem)
    return JobPage(tuple(rows), document["next"] is not None)


def _parse_job(job: Mapping[str, Any]) -> JobRow:
    run = job["running"][-1] if job["running"] else job["last"] or {}
    return JobRow(
        name=bytes_of(job["name"], job["name_encoding"]),
        state=job["state"],
        schedule=job["schedule"],
        problem=job["problem"] or "",
        next=_time(job.get("next")),
        host=run.get("host", ""),
        start=_time(run.get("start")),
        end=_time(run.get("end")),
        exit_code=run.get("exit_code"),
        note=job.get("note") or "",  # A node of 0.12.0 sends none.
    )


def _time(text: str | None) -> datetime | None:
    return datetime.fromisoformat(text) if text else None

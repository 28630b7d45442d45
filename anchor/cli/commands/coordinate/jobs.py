"""The ``jobs`` subcommand."""

from __future__ import annotations

import os
from datetime import datetime
from typing import TYPE_CHECKING, Any

from anchor.cli.parse.subcommands import Subcommand
from anchor.cli.remote.history import list_pages, prefix_of
from anchor.cli.remote.routes import reading
from anchor.cli.terminal.errors import print_note
from anchor.cli.terminal.output import OK, Row, table, write, write_json
from anchor.client.http.responses import bytes_of
from anchor.conventions.points import format_time
from anchor.conventions.text import printable
from anchor.conventions.units import format_short_duration

if TYPE_CHECKING:
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client

_ROUTE = "/jobs"
_HEADINGS = ("JOB", "STATE", "LAST RUN", "TOOK", "HOST", "EXIT", "RUNNING", "NEXT", "SCHEDULE")
_MAX_CHARACTERS = 400


def run(client: Client, plan: RunSubcommand) -> int:
    """Print the jobs with a prefix, and then their problems and notes."""
    pages = list_pages(client, _ROUTE, prefix_of(plan), plan.consistency)
    with reading(_ROUTE):
        jobs = [job for page in pages for job in page["jobs"]]
        rows = [_row(job) for job in jobs]
        remarks = [  # A node of 0.12.0 sends no note.
            f"{_name(job)}: {job[field]}"
            for field in ("problem", "note")
            for job in jobs
            if job.get(field)
        ]
    if plan.as_json:
        write_json({"jobs": jobs})
    elif rows:
        lines = "".join(f"{printable(each, _MAX_CHARACTERS)}\n" for each in remarks)
        write(os.fsencode(table(_HEADINGS, rows) + (lines and f"\n{lines}")))
    else:
        print_note("no job" + " with this prefix" * bool(prefix_of(plan)) + " has been started")
    return OK


def _name(job: dict[str, Any]) -> str:
    return os.fsdecode(bytes_of(job["name"], job["name_encoding"]))


def _row(job: dict[str, Any]) -> Row:
    last_run = ("", "", "", "")
    if last := job["last"]:
        took = datetime.fromisoformat(last["end"]) - datetime.fromisoformat(last["start"])
        duration = format_short_duration(max(0.0, took.total_seconds()))
        last_run = (_time(last["start"]), duration, last["host"], str(last["exit_code"]))
    running = ", ".join(f"{each['host']} since {_time(each['start'])}" for each in job["running"])
    return _name(job), job["state"], *last_run, running, _time(job["next"]), job["schedule"]


def _time(text: str | None) -> str:
    return format_time(datetime.fromisoformat(text), "seconds") if text else ""


SUBCOMMANDS = {
    "jobs": Subcommand(
        run, (0, 1),
        "Prints a line for each job of cron or Client.ticks that you may read, with its last "
        "finished run, the hosts that run it now, and its next time. A job has failed if its last "
        "run did, is overdue if no host started a run in time, is lost if a host died during a "
        "run, and is stalled if two runs in a row were skipped or interrupted. To retire a job, "
        "stop its processes and then delete the key NAME.ticks.",
        examples=("anchor.pyz jobs",), page="jobs",
        is_read=True, has_prefix=True,
    ),
}  # fmt: skip

"""The ``status`` and ``ready`` subcommands, which query each endpoint directly."""

from __future__ import annotations

import threading
import time
from typing import TYPE_CHECKING, Any

from anchor.cli.errors import fail, where_else
from anchor.cli.output import ERROR, NO_LEADER, OK, UNREACHABLE, table, write, write_json
from anchor.client import Client, ClientError, Unreachable

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.cli.output import Row
    from anchor.cli.parse import RunVerb

LAST_QUESTION_SECONDS = 1.0
"""The timeout for auxiliary requests, such as checking for a leader after a request timed out."""

_READY_PAUSE_SECONDS = 0.1


def status(client: Client, plan: RunVerb) -> int:
    """Print one row per endpoint."""
    answers = statuses(client)
    if plan.as_json:
        shown = {
            endpoint: {"error": str(answer)} if isinstance(answer, ClientError) else answer
            for endpoint, answer in answers.items()
        }
        write_json(shown)
    else:
        rows = [_status_row(endpoint, answer) for endpoint, answer in answers.items()]
        write(table(_STATUS_HEADINGS, rows).encode())
    for endpoint, answer in answers.items():
        if isinstance(answer, dict) and (why := answer.get("wrong_cluster")):
            fail("status", f"{endpoint}: {why}", ERROR)
    errors = [answer for answer in answers.values() if isinstance(answer, ClientError)]
    if unreachable := [error for error in errors if isinstance(error, Unreachable)]:
        if hint := where_else(plan.endpoints, unreachable[0]):  # the table already shows the error
            fail("status", f"unreachable: {unreachable[0]}{hint}", UNREACHABLE)
        return UNREACHABLE
    if errors:
        return ERROR
    told = [answer for answer in answers.values() if isinstance(answer, dict)]
    return OK if any(map(knows_leader, told)) else NO_LEADER


_STATUS_HEADINGS = ("ENDPOINT", "NODE", "ROLE", "LEADER", "TERM", "COMMIT", "APPLIED", "MEMBERS",
                    "VERSION")  # fmt: skip


def _status_row(endpoint: str, answer: dict[str, Any] | ClientError) -> Row:
    if isinstance(answer, ClientError):
        return (endpoint, str(answer).removeprefix(f"{endpoint}: ").removeprefix(f"{endpoint} "))
    peers = answer.get("peers")
    ids = {peer.get("id") for peer in peers} if isinstance(peers, list) else set()
    ids.add(answer.get("node_id"))
    return (
        endpoint, answer.get("node_id"), answer.get("role"), answer.get("leader_id"),
        answer.get("term"), answer.get("commit_index"), answer.get("applied_index"), len(ids),
        answer.get("version"),
    )  # fmt: skip


def ready(client: Client, plan: RunVerb) -> int:
    """Poll each endpoint until it is ready or ``--wait`` expires."""
    deadline = time.monotonic() + (plan.wait_ms or 0) / 1000
    for endpoint in client.endpoints:
        while why := _why_not_ready(client, endpoint):
            if time.monotonic() >= deadline:
                reason, code = why
                hint = where_else(plan.endpoints, reason) if code == UNREACHABLE else ""
                return fail("ready", f"{endpoint}: {reason}{hint}", code)
            time.sleep(_READY_PAUSE_SECONDS)
    write(b"OK\n")
    return OK


def _why_not_ready(client: Client, endpoint: str) -> tuple[str, int] | None:
    try:
        why = client.why_not_ready(endpoint, timeout=LAST_QUESTION_SECONDS)
    except Unreachable as error:
        return str(error).removeprefix(f"{endpoint}: "), UNREACHABLE
    return None if why is None else (why, ERROR)


def statuses(
    client: Client, timeout: float | None = None, endpoints: Iterable[str] | None = None
) -> dict[str, dict[str, Any] | ClientError]:
    """Fetch all statuses concurrently, so that unreachable endpoints time out together."""
    endpoints = client.endpoints if endpoints is None else tuple(endpoints)

    def ask(endpoint: str) -> dict[str, Any] | ClientError:
        try:
            return client.status(endpoint, timeout=timeout)
        except ClientError as error:
            return error

    # Daemon threads rather than a pool, which would make Ctrl-C wait for unresponsive nodes.
    answers: dict[str, dict[str, Any] | ClientError] = {}
    asking = [
        threading.Thread(
            target=lambda each=endpoint: answers.update({each: ask(each)}), daemon=True
        )
        for endpoint in endpoints
    ]
    for thread in asking:
        thread.start()
    for thread in asking:
        thread.join()
    return {endpoint: answers[endpoint] for endpoint in endpoints}


def knows_leader(status: dict[str, Any]) -> bool:
    """Return whether the node knows a leader and belongs to the right cluster."""
    return bool(status.get("leader_id")) and not status.get("wrong_cluster")

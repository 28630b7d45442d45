"""The ``status`` and ``ready`` subcommands, which query each endpoint directly."""

from __future__ import annotations

import errno
import time
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

from anchor.cli.options import value_types
from anchor.cli.options.options import OWN, Option
from anchor.cli.parse.subcommands import Subcommand, with_wait
from anchor.cli.remote import installed_node
from anchor.cli.remote.routes import await_lookup, fetch_from, run_all
from anchor.cli.terminal.errors import endpoints_hint, fail
from anchor.cli.terminal.output import (
    ERROR,
    NO_LEADER,
    OK,
    UNREACHABLE,
    Row,
    print_ok,
    table,
    write,
    write_json,
)
from anchor.client import Client, ClientError, Refused, Unreachable, internal
from anchor.client.core.backoff import Delays
from anchor.client.core.retry import MEMBERS
from anchor.client.http.endpoints import host_and_port
from anchor.client.http.resolver import name_of
from anchor.client.http.responses import json_object
from anchor.conventions.quorum import WitnessStatus, combine_witness, parse_witness
from anchor.system.listening import is_ipv6_only

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from anchor.cli.parse.actions import RunSubcommand

WAIT_OPTION = Option(
    "wait", "TIME", value_types.milliseconds(0, 86_400_000, default_unit_ms=1000), OWN,
    "how long to wait for readiness, such as 30s (default: do not wait)",
)  # fmt: skip

PROBE_TIMEOUT_SECONDS = 1.0
"""The timeout for auxiliary requests, such as checking for a leader after a request timed out."""

_READY_POLL_SECONDS = (0.1, 0.4)


def status(client: Client, plan: RunSubcommand) -> int:
    """Print one row per endpoint."""
    results = fetch_statuses(client)
    if plan.as_json:
        shown = {
            endpoint: {"error": str(result)} if isinstance(result, ClientError) else result
            for endpoint, result in results.items()
        }
        write_json(shown)
    else:
        write(_status_table(results).encode())
    for endpoint, result in results.items():
        if isinstance(result, dict) and (reason := result.get("wrong_cluster")):
            fail("status", f"{endpoint}: {reason}", ERROR)
        for problem in _backup_problems(result):
            fail("status", f"{endpoint}: {problem}", ERROR)
    responses = [result for result in results.values() if isinstance(result, dict)]
    warn_about_witness("status", responses)
    errors = [result for result in results.values() if isinstance(result, ClientError)]
    if unreachable := [error for error in errors if isinstance(error, Unreachable)]:
        if hint := endpoints_hint(plan.endpoints, unreachable[0]):  # the table shows the rest
            fail("status", f"unreachable: {unreachable[0]}{hint}", UNREACHABLE)
        return UNREACHABLE
    codes = {error.code for error in errors if isinstance(error, Refused)}
    if "unauthenticated" in codes and installed_node.lacks_token(plan):
        return fail("status", installed_node.NO_TOKEN, ERROR)
    if errors:
        return ERROR
    return OK if any(map(knows_leader, responses)) else NO_LEADER


_STATUS_HEADINGS = ("ENDPOINT", "NODE", "ROLE", "LEADER", "TERM", "COMMIT", "APPLIED", "MEMBERS",
                    "VERSION")  # fmt: skip


def _status_table(results: dict[str, dict[str, Any] | ClientError]) -> str:
    """Format the statuses, with the witness and the archive if any node has them."""
    headings = [*_STATUS_HEADINGS]
    rows = [_status_row(endpoint, result) for endpoint, result in results.items()]
    statuses = [result if isinstance(result, dict) else {} for result in results.values()]
    optional = {
        "WITNESS": _witness_cell,
        "ARCHIVE LAG": _archive_cell,
        "RESTORE CHECK": _restore_cell,
    }
    for heading, cell_of in optional.items():
        cells = [cell_of(each) for each in statuses]
        if any(cells):
            rows = [  # the row of an error is short
                (*row, cell) if len(row) == len(headings) else row
                for row, cell in zip(rows, cells, strict=True)
            ]
            headings.append(heading)
    return table(headings, rows)


def _witness_cell(status: dict[str, Any]) -> str | None:
    if (witness := parse_witness(status.get("witness"))) is None:
        return None
    return witness.state if witness.matters else f"{witness.state} (no vote)"


def _archive_cell(status: dict[str, Any]) -> str | None:
    lag = _field_of(status, "archive").get("lag_seconds")
    return None if lag is None else f"{lag} s"


def _restore_cell(status: dict[str, Any]) -> str | None:
    """Return when the restore check last passed."""
    if not (check := _field_of(_field_of(status, "archive"), "restore_check")):
        return None
    method = " (checksums only)" if check.get("method") == "checksums" else ""
    failure = ", failing" if check.get("failure") else ""
    return f"{check.get('time') or 'not yet'}{method}{failure}"


def warn_about_witness(subcommand: str, statuses: Sequence[dict[str, Any]]) -> WitnessStatus | None:
    """Print what is wrong with the witness or the redundancy, and return the witness."""
    views = {str(each.get("node_id")): parse_witness(each.get("witness")) for each in statuses}
    leaders = (each["leader_id"] for each in statuses if knows_leader(each))
    if (witness := combine_witness(views, views, next(leaders, None))) is None:
        return None
    for node_id, view in views.items():
        if view and view.problem:
            fail(subcommand, f"{node_id}: {view.diagnosis}", OK)
    if witness.awaited:
        fail(subcommand, f"the cluster waits for {witness.awaited}", OK)
    elif witness.exposure:
        fail(subcommand, f"the cluster is degraded: {witness.exposure}", OK)
    return witness


def _field_of(document: object, name: str) -> dict[str, Any]:
    field = document.get(name) if isinstance(document, dict) else None
    return field if isinstance(field, dict) else {}


def _backup_problems(result: dict[str, Any] | ClientError) -> list[str]:
    archive = _field_of(result, "archive")
    awaited = archive.get("waiting_for")
    failure = _field_of(archive, "restore_check").get("failure")
    problems = (
        archive.get("failure") or _field_of(result, "backup").get("failure"),
        awaited and not archive.get("failure") and f"continuous backup waits for {awaited}",
        failure and f"the restore check failed: {failure}",
    )
    return [str(each) for each in problems if each]


def _status_row(endpoint: str, result: dict[str, Any] | ClientError) -> Row:
    if isinstance(result, ClientError):
        return (endpoint, str(result).removeprefix(f"{endpoint}: ").removeprefix(f"{endpoint} "))
    peers = result.get("peers")
    ids = {peer.get("id") for peer in peers} if isinstance(peers, list) else set()
    ids.add(result.get("node_id"))
    return (
        endpoint, result.get("node_id"), result.get("role"), result.get("leader_id"),
        result.get("term"), result.get("commit_index"), result.get("applied_index"), len(ids),
        result.get("version"),
    )  # fmt: skip


def ready(client: Client, plan: RunSubcommand) -> int:
    """Poll each endpoint until it is ready or ``--wait`` expires."""
    deadline = time.monotonic() + (plan.seconds("wait") or 0)
    run_all(partial(await_lookup, client, endpoint) for endpoint in client.endpoints)
    for endpoint in client.endpoints:
        delays = Delays(*_READY_POLL_SECONDS)
        while failure := _readiness_failure(client, plan, endpoint):
            if time.monotonic() >= deadline:
                reason, code = failure
                return fail("ready", f"{endpoint}: {reason}", code)
            time.sleep(delays.next())
    return print_ok()


def _needs_ipv6(endpoint: str) -> bool:
    found = name_of(*host_and_port(endpoint)).result(is_new=True)  # of the request's lookup
    return not isinstance(found, Exception) and is_ipv6_only([each[-1][0] for each in found])


def _readiness_failure(
    client: Client, plan: RunSubcommand, endpoint: str
) -> tuple[str, int] | None:
    """Return the reason and the exit code if the node is not ready. Otherwise print its warning."""
    try:
        response = fetch_from(client, endpoint, "/readyz", PROBE_TIMEOUT_SECONDS)
    except Unreachable as error:
        hint = endpoints_hint(plan.endpoints, error)
        if error.errno == errno.ECONNREFUSED and _needs_ipv6(endpoint):
            hint += "; this address is IPv6, so a node with --host 0.0.0.0 needs --host :: instead"
        return str(error).removeprefix(f"{endpoint}: ") + hint, UNREACHABLE
    except ClientError as error:
        return str(error), ERROR
    if warning := response.headers.get("X-Warning"):
        fail("warning", f"{endpoint}: {warning}", OK)
    return None


def fetch_statuses(
    client: Client, timeout: float | None = None, endpoints: Iterable[str] | None = None
) -> dict[str, dict[str, Any] | ClientError]:
    """Fetch all statuses concurrently, so that unreachable endpoints time out together."""
    endpoints = client.endpoints if endpoints is None else tuple(endpoints)
    results: dict[str, dict[str, Any] | ClientError] = {}

    def fetch(endpoint: str) -> None:
        try:
            results[endpoint] = client.status(endpoint, timeout=timeout)
        except ClientError as error:
            results[endpoint] = error

    run_all(partial(fetch, endpoint) for endpoint in endpoints)
    return {endpoint: results[endpoint] for endpoint in endpoints}


def is_leaderless(client: Client) -> bool:
    """Return whether some nodes respond but none of them knows a leader. Any user may ask."""
    seconds, views = min(client.timeout, PROBE_TIMEOUT_SECONDS), []

    def fetch(endpoint: str) -> None:
        with suppress(ClientError):
            views.append(json_object(internal.send_once(client, endpoint, MEMBERS, seconds)))

    run_all(partial(fetch, endpoint) for endpoint in client.endpoints)
    return bool(views) and not any(map(knows_leader, views))


def knows_leader(status: dict[str, Any]) -> bool:
    """Return whether the node knows a leader and belongs to the right cluster."""
    return bool(status.get("leader_id")) and not status.get("wrong_cluster")


SUBCOMMANDS = {
    "status": Subcommand(
        status, (0, 0),
        "Prints one row per endpoint. Exits with 7 if an endpoint is unreachable, or with 5 if no "
        "endpoint knows a leader.",
        examples=("anchor.pyz status",), page="reference-monitoring",
    ),
    "ready": Subcommand(
        ready, (0, 0),
        "Succeeds only if all endpoints are ready. With --wait, retries for up to TIME, which "
        "suits scripts that start nodes.",
        examples=("anchor.pyz ready --wait 1m",), page="monitoring",
        options=(WAIT_OPTION,), runs_long=with_wait,
    ),
}  # fmt: skip

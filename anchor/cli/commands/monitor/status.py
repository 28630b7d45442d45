"""The ``status`` and ``ready`` subcommands, which query each endpoint directly."""

from __future__ import annotations

import errno
import time
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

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
from anchor.client.core.operations.cluster import peers_in
from anchor.client.core.retry import MEMBERS
from anchor.client.http.endpoints import host_and_port
from anchor.client.http.resolver import name_of
from anchor.client.http.responses import json_document
from anchor.conventions.quorum import WitnessStatus, combine_witness, parse_witness
from anchor.system.listening import is_ipv6_only

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.documents.members import Members
    from anchor.documents.status import RestoreCheck, Status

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
    statuses = {endpoint: each for endpoint, each in results.items() if isinstance(each, dict)}
    for endpoint, each in statuses.items():
        for problem in filter(None, (each.get("wrong_cluster"), *_backup_problems(each))):
            fail("status", f"{endpoint}: {problem}", ERROR)
    responses = [*statuses.values()]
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


def _status_table(results: dict[str, Status | ClientError]) -> str:
    """Format the statuses, with the witness and the archive if any node has them."""
    headings = [*_STATUS_HEADINGS]
    rows = [_status_row(endpoint, result) for endpoint, result in results.items()]
    optional = {
        "WITNESS": _witness_cell,
        "ARCHIVE LAG": _archive_cell,
        "RESTORE CHECK": _restore_cell,
    }
    for heading, cell_of in optional.items():
        cells = [cell_of(each) if isinstance(each, dict) else None for each in results.values()]
        if any(cells):
            rows = [  # the row of an error is short
                (*row, cell) if len(row) == len(headings) else row
                for row, cell in zip(rows, cells, strict=True)
            ]
            headings.append(heading)
    return table(headings, rows)


def _witness_cell(status: Status) -> str | None:
    if (witness := parse_witness(status.get("witness"))) is None:
        return None
    return witness.state if witness.matters else f"{witness.state} (no vote)"


def _archive_cell(status: Status) -> str | None:
    lag = archive.get("lag_seconds") if (archive := _if_object(status.get("archive"))) else None
    return None if lag is None else f"{lag} s"


def _restore_cell(status: Status) -> str | None:
    """Return when the restore check last passed."""
    if not (check := _restore_check_of(status)):
        return None
    method = " (checksums only)" if check.get("method") == "checksums" else ""
    failure = ", failing" if check.get("failure") else ""
    return f"{check.get('time') or 'not yet'}{method}{failure}"


def warn_about_witness(subcommand: str, statuses: Sequence[Status]) -> WitnessStatus | None:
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


def _if_object[T](field: T) -> T | None:
    """Return a field that is declared as an object, unless a foreign server sent something else."""
    return field if isinstance(field, dict) else None


def _restore_check_of(status: Status) -> RestoreCheck | None:
    archive = _if_object(status.get("archive"))
    return _if_object(archive.get("restore_check")) if archive else None


def _backup_problems(status: Status) -> Iterator[str]:
    archive, check = _if_object(status.get("archive")), _restore_check_of(status)
    if archive and archive.get("failure"):
        yield str(archive["failure"])
    else:
        if (backup := _if_object(status.get("backup"))) and backup.get("failure"):
            yield str(backup["failure"])
        if archive and archive.get("waiting_for"):
            yield f"continuous backup waits for {archive['waiting_for']}"
    if check and check.get("failure"):
        yield f"the restore check failed: {check['failure']}"


def _status_row(endpoint: str, result: Status | ClientError) -> Row:
    if isinstance(result, ClientError):
        return (endpoint, str(result).removeprefix(f"{endpoint}: ").removeprefix(f"{endpoint} "))
    ids = {result.get("node_id"), *(peer.get("id") for peer in peers_in(result))}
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
) -> dict[str, Status | ClientError]:
    """Fetch all statuses concurrently, so that unreachable endpoints time out together."""
    endpoints = client.endpoints if endpoints is None else tuple(endpoints)
    results: dict[str, Status | ClientError] = {}

    def fetch(endpoint: str) -> None:
        try:
            results[endpoint] = client.status(endpoint, timeout=timeout)
        except ClientError as error:
            results[endpoint] = error

    run_all(partial(fetch, endpoint) for endpoint in endpoints)
    return {endpoint: results[endpoint] for endpoint in endpoints}


def is_leaderless(client: Client) -> bool:
    """Return whether some nodes respond but none of them knows a leader. Any user may ask."""
    seconds = min(client.timeout, PROBE_TIMEOUT_SECONDS)
    views: list[Members] = []

    def fetch(endpoint: str) -> None:
        with suppress(ClientError):
            views.append(json_document(internal.send_once(client, endpoint, MEMBERS, seconds)))

    run_all(partial(fetch, endpoint) for endpoint in client.endpoints)
    return bool(views) and not any(view.get("leader_id") for view in views)


def knows_leader(status: Status) -> bool:
    """Return whether the node knows a leader and belongs to the right cluster."""
    return bool(status.get("leader_id")) and not status.get("wrong_cluster")


SUBCOMMANDS = {
    "status": Subcommand(
        status, (0, 0),
        "Prints one row per endpoint. Exits with 7 if an endpoint is unreachable, or with 5 if no "
        "endpoint knows a leader.",
        examples=("anchor.pyz status",), page="monitoring",
    ),
    "ready": Subcommand(
        ready, (0, 0),
        "Succeeds only if all endpoints are ready. With --wait, retries for up to TIME, which "
        "suits scripts that start nodes.",
        examples=("anchor.pyz ready --wait 1m",), page="monitoring",
        options=(WAIT_OPTION,), runs_long=with_wait,
    ),
}  # fmt: skip

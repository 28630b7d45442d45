"""Reads services and rollouts as ``services`` and ``rollout`` do, and sorts problems first."""

from __future__ import annotations

import enum
import os
import shlex
from collections import Counter, defaultdict
from typing import TYPE_CHECKING, NamedTuple

from anchor.agent.delivery.rollout.survey import Survey, find_rollouts, if_available
from anchor.agent.discovery.replaced import mark_replaced
from anchor.client import Refused, internal
from anchor.client.partial_listing import readable_values
from anchor.conventions import instances, rollouts
from anchor.conventions.instance_states import (
    DOWN,
    FAILING,
    HEALTHY,
    LOST,
    REPLACED,
    state_prefix,
    states_of,
    verdict_of,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence
    from datetime import datetime

    from anchor.agent.delivery.rollout.survey import Cause
    from anchor.client import Client
    from anchor.conventions.instance_states import InstanceState
    from anchor.conventions.rollout_causes import Step

CONSISTENCY = "stale"
"""Such reads need no quorum. They go to the leader if there is one."""


class Severity(enum.IntEnum):
    """How urgently a row needs attention, in the order of display."""

    FAILURE = enum.auto()
    WARNING = enum.auto()
    NONE = enum.auto()


class Row(NamedTuple):
    """A service or a rollout, or one of its ``members``: an instance or a host."""

    key: bytes
    kind: str
    name: str
    state: str
    severity: Severity
    detail: str = ""
    since: datetime | None = None
    members: tuple[Row, ...] = ()
    advice: tuple[str, ...] = ()  # for a failed rollout: the change, and the next steps


class Overview(NamedTuple):
    """All services and rollouts, and the prefixes that the user may not read in full."""

    rows: tuple[Row, ...] = ()
    restricted: tuple[str, ...] = ()


def read_overview(client: Client) -> Overview:
    """Read what is below the usual prefixes. Raises ClientError."""
    restricted: list[str] = []

    def read(prefix: bytes, revision: int | None = None) -> tuple[dict[bytes, bytes], int | None]:
        def note_restriction() -> None:
            restricted.append(os.fsdecode(prefix))

        try:
            return readable_values(client, prefix, CONSISTENCY, note_restriction, revision)
        except Refused as error:
            if error.code != "forbidden":
                raise
        note_restriction()
        return {}, None

    root = os.fsencode(instances.PREFIX)
    keys, revision = read(root)
    if revision is not None:  # Without its own key, every instance would look lost.
        keys |= read(state_prefix(root), revision)[0]
    rows = [*service_rows(mark_replaced(client, root, CONSISTENCY, states_of(keys, root)))]
    rows += (_read_rollout(client, name) for name in find_rollouts(read(rollouts.USUAL_PREFIX)[0]))
    return Overview(_problems_first(rows), tuple(restricted))


def _problems_first(rows: Iterable[Row]) -> tuple[Row, ...]:
    return tuple(sorted(rows, key=lambda row: (row.severity, row.name)))


def _first_problem(members: Sequence[Row]) -> str:
    if not members or members[0].severity is Severity.NONE:
        return ""
    first = members[0]
    return f"{first.detail or first.state} ({first.name})"


def service_rows(found: Iterable[InstanceState]) -> Iterator[Row]:
    """Yield one row for each service of these instances, without those that were replaced."""
    severities = {HEALTHY: Severity.NONE, FAILING: Severity.FAILURE, LOST: Severity.FAILURE}
    services = defaultdict(list)
    for each in found:
        if each.state == REPLACED:
            continue
        address, severity = each.instance.address, severities.get(each.state, Severity.WARNING)
        row = Row(each.key, "instance", address, each.state, severity, each.output, each.since)
        services[each.instance.service].append(row)
    for name, rows in services.items():
        members = _problems_first(rows)
        state = verdict_of(Counter(each.state for each in members))
        severity = {DOWN: Severity.FAILURE, HEALTHY: Severity.NONE}.get(state, Severity.WARNING)
        key = os.fsencode(instances.PREFIX + name)
        yield Row(key, "service", name, state, severity, _first_problem(members), members=members)


def _read_rollout(client: Client, name: str) -> Row:
    root = rollouts.root_of(name)
    row = Row(root, "rollout", name, "unknown", Severity.WARNING, "cannot read its hosts' keys")
    with if_available():
        survey = Survey(internal.with_consistency(client, CONSISTENCY), root)
        hosts = survey.read()
        snapshot, obstacle = survey.snapshot, survey.snapshot.obstacle
        cause = survey.cause_of(obstacle) if obstacle else None
        steps = snapshot.steps(name, obstacle, cause) if obstacle else snapshot.waiting_steps(name)
        advice = tuple(_advice(cause, steps, client.endpoints[0]))
        row = rollout_row(name, hosts, cause)._replace(advice=advice)
    return row  # noqa: RET504 - the block may be left early


def _advice(cause: Cause | None, steps: Iterable[Step], endpoint: str) -> Iterator[str]:
    """Yield the lines. A command names the endpoint, so that it cannot change another cluster."""
    if cause and len(cause.writes) > 1:
        yield cause.heading
    for write in cause.writes if cause else ():
        author = f", by {write.author}" if write.author else ""
        yield f"Revision {write.revision}{author}: {write.message or 'no message'}"
    for text, command in steps:
        yield text
        if command:
            subcommand, *arguments = command.words
            words = "anchor", subcommand, f"--endpoints={endpoint}", *arguments
            yield f"  {shlex.join(words)} {command.redirection}".rstrip()


def rollout_row(name: str, hosts: Sequence[rollouts.Status], cause: Cause | None) -> Row:
    """Return the row of a rollout, which ``cause`` may have stopped."""
    members = _problems_first(map(_host_row, hosts))
    severity = min((each.severity for each in members), default=Severity.NONE)
    detail = _first_problem(members) if members else "no host is running"
    if cause:
        last = cause.revision
        first = min([cause.first_revision, *(each.revision for each in cause.writes)])
        span = f"revision {last}" if first == last else f"revisions {first} to {last}"
        detail = f"{span}: {detail}"
    state = rollouts.state_of(hosts)
    return Row(rollouts.root_of(name), "rollout", name, state, severity, detail, members=members)


def _host_row(host: rollouts.Status) -> Row:
    severity = Severity.NONE if host.state == rollouts.CURRENT else Severity.WARNING
    if host.is_obstacle:
        severity = Severity.FAILURE
    return Row(os.fsencode(host.host), "host", host.host, host.state, severity, host.error)

"""The ``rollout`` subcommand, which lists rollouts, and shows, awaits or retries one."""

from __future__ import annotations

import os
import time
from typing import TYPE_CHECKING

from anchor.agent.delivery.rollout.survey import (
    Survey,
    delete_failures,
    find_rollouts,
    if_available,
)
from anchor.cli.options import value_types
from anchor.cli.options.loader import did_you_mean
from anchor.cli.options.options import OWN, Option, switch
from anchor.cli.parse.subcommands import Subcommand, check_name, with_wait
from anchor.cli.planned_writes.dialog import show_origin
from anchor.cli.remote.history import note_restriction
from anchor.cli.remote.shell_commands import arguments_for, with_program
from anchor.cli.terminal.errors import fail, print_note
from anchor.cli.terminal.output import ERROR, NOT_FOUND, OK, table, write, write_json
from anchor.client import ClientError, Compacted
from anchor.client.clock import clock
from anchor.client.core.backoff import retry
from anchor.client.http.responses import is_transient
from anchor.client.partial_listing import readable_values
from anchor.conventions.rollout_causes import revert_commands
from anchor.conventions.rollouts import (
    BROKEN,
    CURRENT,
    UNHEALTHY,
    USUAL_PREFIX,
    WAITING,
    count_hosts,
    root_of,
    state_of,
)
from anchor.conventions.text import counted, printable

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from anchor.agent.delivery.rollout.survey import Cause
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.cli.parse.subcommands import CommandLine
    from anchor.client import Client
    from anchor.conventions.rollout_causes import Command, Snapshot, Step
    from anchor.conventions.rollouts import Status

_POLL_SECONDS = 0.25
_MAX_NAMED_HOSTS = 5
_FIELDS = ("host", "revision", "state", "error")


def run(client: Client, plan: RunSubcommand) -> int:
    """Print the hosts, after any retry and wait."""
    if not plan.operands:
        return _list_rollouts(client, plan)
    name = plan.operands[0]
    if "--retry" in plan.switches:
        if "wait" not in plan.options and not client.keys(root_of(name), limit=1).entries:
            return fail(f"rollout {name}", _no_hosts(client, name), NOT_FOUND)
        count = delete_failures(client, root_of(name))
        print_note(f"cleared {counted(count, 'failure')}" if count else "no attempt has failed")
    survey, min_hosts = Survey(client, root_of(name)), plan.options.get("min-hosts", 1)
    state = _await_outcome(survey, min_hosts, plan)
    hosts, vanished = survey.snapshot.hosts, survey.vanished_hosts()
    snapshot, obstacle = survey.snapshot, survey.snapshot.obstacle
    cause = survey.cause_of(obstacle) if obstacle else None
    shown = snapshot.with_last_changes(survey.history)
    rows = [{key: getattr(each, key) for key in _FIELDS} for each in shown]
    if plan.as_json:
        change = _cause_as_json(plan, cause) if cause else None
        result = {"state": state, "hosts": rows, "vanished": vanished, "change": change}
        write_json(result | {"pauses": snapshot.pauses})
    else:
        _write_table([row | {"revision": row["revision"] or None} for row in rows])
        _note_pauses(plan, snapshot)
    if vanished:
        print_note(f"warning: {_some_of(vanished)} stopped or lost contact during the wait")

    code, is_waiting = OK, "wait" in plan.options
    if is_waiting and obstacle:
        code = fail(f"rollout {name}", f"failed on {obstacle.host}: {obstacle.error}", ERROR)
    elif is_waiting and state == WAITING:
        reason = "; ".join(_shortfalls(hosts, min_hosts)) if hosts else _no_hosts(client, name)
        code = fail(f"rollout {name}", f"--wait expired: {reason}", ERROR)
    elif not (hosts or plan.as_json):
        print_note(_no_hosts(client, name))
    if obstacle and (is_waiting or not plan.as_json):
        steps = (_step_text(plan, each) for each in snapshot.steps(name, obstacle, cause))
        print_note("\n".join([*(_describe_cause(cause) if cause else ()), *steps]))
    return code


def _await_outcome(survey: Survey, min_hosts: int, plan: RunSubcommand) -> str:
    """Return the rollout's state once it is no longer ``WAITING``, or the time is over."""

    def read() -> tuple[str, bool]:
        now = int(time.time())  # before the read, so that a later crash cannot count any more
        state = state_of(survey.read(), min_hosts)
        is_awaited = state == CURRENT and "--probation" in plan.switches
        return (WAITING, True) if is_awaited and survey.is_in_probation(now) else (state, False)

    deadline, is_announced = clock() + (plan.seconds("wait") or 0), False
    while True:
        state, is_in_probation = retry(read, _is_retryable, until=deadline)
        if clock() >= deadline or state != WAITING:
            return state
        if is_in_probation and not is_announced:
            print_note("all hosts have the change; waiting for the end of its probation")
            is_announced = True
        time.sleep(_POLL_SECONDS)


def _is_retryable(error: ClientError) -> bool:
    return is_transient(error) or isinstance(error, Compacted)


def _readable_rollouts(client: Client) -> list[str]:
    values, _ = readable_values(client, USUAL_PREFIX, "linearizable", note_restriction)
    return find_rollouts(values)


def _list_rollouts(client: Client, plan: RunSubcommand) -> int:
    rows = []
    for name in _readable_rollouts(client):
        row: dict[str, object] = {"name": name, "state": "unknown", "hosts": None, "current": None}
        with if_available():  # The user may not read every rollout's prefixes.
            hosts = Survey(client, root_of(name)).read()
            current = sum(each.state == CURRENT for each in hosts)
            row |= {"state": state_of(hosts), "hosts": len(hosts), "current": current}
        rows.append(row)
    if plan.as_json:
        write_json({"rollouts": rows})
    elif rows:
        _write_table(rows)
    else:
        print_note("there is no rollout below rollouts/; give the NAME of any other")
    return OK


def _write_table(rows: Sequence[Mapping[str, object]]) -> None:
    if rows:
        headings = [name.upper() for name in rows[0]]
        write(os.fsencode(table(headings, [[*row.values()] for row in rows])))


def _note_pauses(plan: RunSubcommand, snapshot: Snapshot) -> None:
    for reason in snapshot.pauses[:_MAX_NAMED_HOSTS]:
        print_note(printable(reason))
    if not snapshot.obstacle:  # A failure has its own advice.
        for step in snapshot.waiting_steps(plan.operands[0]):
            print_note(_step_text(plan, step))


def _some_of(hosts: Sequence[str]) -> str:
    more = len(hosts) - _MAX_NAMED_HOSTS
    names = printable(", ".join(hosts[:_MAX_NAMED_HOSTS]))
    return f"{names} and {more} more" if more > 0 else names


def _no_hosts(client: Client, name: str) -> str:
    hint, prefix = "", USUAL_PREFIX.decode()
    with if_available():
        if known := _readable_rollouts(client):
            hint = did_you_mean(name.rstrip("/"), known) or "; 'rollout' lists the names"
            if prefix + name in known:
                hint = f"; did you mean {prefix}{name}?"
    return f"no host is running with this --rollout name{hint}"


def _shortfalls(hosts: Sequence[Status], min_hosts: int) -> Iterator[str]:
    if state_of(hosts, min_hosts) == CURRENT:
        yield "the change is still in probation, so a crashed server may return to earlier keys"
    if (count := count_hosts(hosts)) < min_hosts:
        yield f"found {counted(count, 'host')}, but --min-hosts is {min_hosts}"
    if behind := [each.host for each in hosts if each.state not in {CURRENT, UNHEALTHY}]:
        yield f"{len(behind)} of {len(hosts)} hosts lack the current keys ({_some_of(behind)})"
    if unhealthy := [each.host for each in hosts if each.state == UNHEALTHY]:
        yield f"undo the change, or repair each unhealthy host ({_some_of(unhealthy)})"
    if broken := [each.host for each in hosts if each.state == BROKEN]:
        yield f"repair or stop each broken host ({_some_of(broken)})"


def _describe_cause(cause: Cause) -> Iterator[str]:
    if len(cause.writes) > 1:
        yield cause.heading
        yield from (f"  revision {each.revision}{show_origin(each)}" for each in cause.writes)
    else:
        origin = show_origin(cause.last) if cause.last else ""
        yield f"The failed change is revision {cause.revision}{origin}."


def _step_text(plan: RunSubcommand, step: Step) -> str:
    if step.command is None:
        return step.text
    return f"{step.text} {with_program(_arguments(plan, step.command))}"


def _arguments(plan: RunSubcommand, command: Command) -> str:
    return f"{arguments_for(plan, *command.words)} {command.redirection}".rstrip()


def _cause_as_json(plan: RunSubcommand, cause: Cause) -> dict[str, object]:
    commands = revert_commands(cause) if cause.first else []
    return {
        "revision": cause.revision,
        "first_revision": cause.first_revision,
        "revisions": [each.revision for each in cause.writes],
        "truncated": cause.is_truncated,
        "author": cause.last.author if cause.last else None,
        "message": cause.last.message if cause.last else None,
        "commands": [_arguments(plan, each) for each in commands],
    }


def _check(line: CommandLine) -> Iterator[str]:
    yield from check_name(line)
    options = line.flags.options
    if not line.operands and ("wait" in options or "--retry" in line.flags.switches):
        yield "rollout: --wait and --retry need a NAME; 'rollout' lists the names"
    if "min-hosts" in options and "wait" not in options:
        yield "rollout: --min-hosts needs --wait; use --wait 0 to check once"
    if "--probation" in line.flags.switches and "wait" not in options:
        yield "rollout: --probation needs --wait; use --wait 0 to check once"


SUBCOMMANDS = {
    "rollout": Subcommand(
        run, (0, 1),
        "Lists each host that runs sync or exec with --rollout NAME, and each Python process "
        "that reports to NAME, with the revision of its "
        "keys' last change, its state and its last error. The states are current, waiting, "
        "applying, failed, held (by another host's failure), unhealthy (it no longer passes its "
        "check) and broken (it fails with good keys too). It explains a pause, and how to end it. "
        "After a failure, it names the change and the command that rolls it back. Without "
        "NAME, it lists the rollouts below rollouts/. Needs read access to NAME/ and to the hosts' "
        "prefixes.",
        examples=(
            "anchor.pyz rollout rollouts/app",
            "anchor.pyz rollout rollouts/app --wait 10m --min-hosts 2",
        ),
        page="rollouts",
        options=(
            Option("wait", "TIME", value_types.milliseconds(0, 86_400_000, default_unit_ms=1000),
                   OWN, "exit with 0 once all hosts have the current keys, and with 1 on a failure "
                   "or after this time, such as 10m"),
            Option("min-hosts", "N", value_types.integer(1, 1_000_000), OWN,
                   "with --wait, also wait until at least this many hosts are running; the "
                   "Python processes of one machine count as one"),
        ),
        switches=(
            switch("probation", "with --wait, also wait until a server that crashes no longer "
                   "returns to earlier keys"),
            switch("retry", "try a failed change again; needs write access to NAME/"),
        ),
        check=_check, runs_long=with_wait,
    ),
}  # fmt: skip

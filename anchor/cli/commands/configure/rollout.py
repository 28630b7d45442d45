"""The ``rollout`` subcommand, which shows the hosts of a rollout and waits for its outcome.

A status counts only if its digests are those of the current keys. One from before a ``put`` or an
``undo`` therefore means neither success nor failure.
"""

from __future__ import annotations

import os
import time
from typing import TYPE_CHECKING

from anchor.cli.options import value_types
from anchor.cli.options.options import OWN, Option
from anchor.cli.parse.subcommands import Subcommand, check_name
from anchor.cli.terminal.errors import fail, print_note
from anchor.cli.terminal.output import ERROR, OK, table, write, write_json
from anchor.client import ClientError, Compacted
from anchor.client.clock import clock
from anchor.client.core.backoff import retry
from anchor.client.core.responses import is_transient
from anchor.conventions.rollouts import CURRENT, FAILED, WAITING, Status, root_of, state_of
from anchor.delivery.rollout.survey import survey

if TYPE_CHECKING:
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client

_POLL_SECONDS = 0.25
_FIELDS = ("host", "revision", "state", "error")
_NO_HOSTS = "no host is running with this --rollout name"


def run(client: Client, plan: RunSubcommand) -> int:
    """Print the hosts, after any wait."""
    wait_seconds = plan.seconds("wait")
    hosts = _await_outcome(client, root_of(plan.operands[0]), clock() + (wait_seconds or 0))
    state = state_of(hosts)
    rows = [{name: getattr(each, name) for name in _FIELDS} for each in hosts]
    if plan.as_json:
        write_json({"state": state, "hosts": rows})
    elif hosts:
        cells = [[cell or None for cell in row.values()] for row in rows]
        write(os.fsencode(table([name.upper() for name in _FIELDS], cells)))
    elif wait_seconds is None:
        print_note(_NO_HOSTS)
    if wait_seconds is None or state == CURRENT:
        return OK
    if state == FAILED:
        first = next(each for each in hosts if each.is_obstacle)
        reason = f"failed on {first.host}: {first.error}; correct or undo the change"
    else:
        behind = sum(each.state != CURRENT for each in hosts)
        reason = f"{behind} of {len(hosts)} hosts lack the current keys" if hosts else _NO_HOSTS
        reason = f"--wait expired: {reason}"
    return fail(f"rollout {plan.operands[0]}", reason, ERROR)


def _await_outcome(client: Client, root: bytes, deadline: float) -> list[Status]:
    while True:
        hosts = retry(lambda: survey(client, root), _is_retryable, until=deadline)
        if clock() >= deadline or state_of(hosts) != WAITING:
            return hosts
        time.sleep(_POLL_SECONDS)


def _is_retryable(error: ClientError) -> bool:
    return is_transient(error) or isinstance(error, Compacted)


SUBCOMMANDS = {
    "rollout": Subcommand(
        run, (1, 1),
        "Lists each host that runs sync or exec with --rollout NAME, with the revision that it has "
        "applied, its state and its last error. The states are current, waiting, applying, failed, "
        "and held (by another host's failure). The next change, such as an undo, resumes a failed "
        "rollout; to retry the same change, run 'del --prefix NAME/attempts/'. Needs read access "
        "to NAME/ and to the hosts' prefixes.",
        options=(
            Option("wait", "TIME", value_types.milliseconds(0, 86_400_000, default_unit_ms=1000),
                   OWN, "exit with 0 once all hosts have the current keys, and with 1 on a failure "
                   "or after this time, such as 10m"),
        ),
        check=check_name,
    ),
}  # fmt: skip

"""Runs a client subcommand and maps client errors to messages and exit codes.

Results go to standard output, and errors to standard error as one line. Scripts can rely on the
exit code alone.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

from anchor.cli.errors import fail, where_else
from anchor.cli.output import ERROR, NO_LEADER, NOT_FOUND, UNREACHABLE, described
from anchor.client import BadCredentials, Client, CommitUnknown, NoLeader, Refused, Unreachable

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.cli.parse import RunVerb

# Each subcommand's function in anchor.cli.commands. Only the module in use is imported.
VERBS = {
    "get": "keys.get", "put": "keys.put", "del": "keys.delete", "ls": "keys.list_keys",
    "watch": "watch.watch", "txn": "txn.transact", "lock": "lock.lock", "elect": "lock.elect",
    "import": "import_export.import_file", "export": "import_export.export_file",
    "status": "status.status", "ready": "status.ready",
    "members": "members.members", "member add": "members.add", "member remove": "members.remove",
    "member promote": "members.promote",
    "leader": "leader.leader", "leader transfer": "leader.transfer",
    "token new": "users.new_token", "token list": "users.tokens",
    "token revoke": "users.revoke_token",
    "user list": "users.users", "user show": "users.show", "user remove": "users.remove",
    "user grant": "users.grant", "user revoke": "users.revoke",
}  # fmt: skip


def function_of(verb: str) -> Callable[[Client, RunVerb], int]:
    """Import and return the function that implements a subcommand."""
    module, _, name = VERBS[verb].partition(".")
    found: Callable[[Client, RunVerb], int]
    found = getattr(import_module(f"anchor.cli.commands.{module}"), name)
    return found


def run(plan: RunVerb) -> int:
    """Run the subcommand and return the exit code."""
    subject = " ".join((plan.verb, *plan.operands[:1]))
    look = {"put": "the key", "del": "the key", "txn": "the keys", "import": "those keys"}.get(
        plan.verb, "the members"
    )
    timeout, patience = plan.timeout_ms / 1000, plan.patience_ms / 1000
    stays, do = plan.verb in {"lock", "elect"}, function_of(plan.verb)
    with Client(plan.endpoints, timeout=timeout, patience=patience, sessions=stays) as client:
        try:
            return do(client, plan)
        except NoLeader as error:
            return fail(subject, f"no leader: {error}", NO_LEADER)
        except Unreachable as error:
            if _is_leaderless(client):
                # The node was still waiting for a leader when the client timed out.
                return fail(subject, f"no leader: {error}", NO_LEADER)
            why = f"unreachable: {error}{where_else(plan.endpoints, error)}"
            return fail(subject, why, UNREACHABLE)
        except CommitUnknown as error:
            return fail(subject, f"outcome unknown: {error}; check {look} before retrying", ERROR)
        except (Refused, BadCredentials) as error:
            is_missing = isinstance(error, Refused) and error.status == 404
            return fail(subject, described(error), NOT_FOUND if is_missing else ERROR)


def _is_leaderless(client: Client) -> bool:
    """Return whether some nodes respond but none of them knows a leader."""
    from anchor.cli.commands import status  # noqa: PLC0415 - rarely needed

    answers = status.statuses(client, min(client.timeout, status.LAST_QUESTION_SECONDS)).values()
    known = [answer for answer in answers if isinstance(answer, dict)]
    return bool(known) and not any(map(status.knows_leader, known))

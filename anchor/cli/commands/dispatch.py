"""Runs a client subcommand and maps client errors to messages and exit codes.

Results go to standard output, and errors to standard error as one line. Scripts can rely on the
exit code alone.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

from anchor.cli.config.subcommands import DIAGNOSTICS
from anchor.cli.errors import endpoints_hint, fail, print_note
from anchor.cli.output import ERROR, NO_LEADER, NOT_FOUND, UNREACHABLE, describe_error
from anchor.client import BadCredentials, Client, CommitUnknown, NoLeader, Refused, Unreachable
from anchor.client.core.responses import UPGRADING

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.cli.parse.actions import RunSubcommand

# Each subcommand's function in anchor.cli.commands. Only the module in use is imported.
HANDLERS = {
    "get": "keys.get", "put": "keys.put", "del": "keys.delete", "ls": "keys.list_keys",
    "watch": "watch.subcommand.watch", "txn": "txn.transact",
    "lock": "lock.run", "elect": "lock.run",
    "import": "import_export.subcommand.transfer", "export": "import_export.subcommand.transfer",
    "log": "history.log_diff.log", "diff": "history.log_diff.diff",
    "undo": "history.undo.undo", "revert": "history.undo.revert",
    "cron": "cron.run", "edit": "edit.edit",
    "status": "status.status", "ready": "status.ready",
    "members": "members.members", "member add": "members.add", "member remove": "members.remove",
    "member promote": "members.promote",
    "leader": "leader.leader", "leader transfer": "leader.transfer",
    "witness status": "witness.status", "witness set": "witness.set_location",
    "witness reset": "witness.reset", "witness remove": "witness.remove",
    "backup confirm": "backup.confirm",
    "token new": "users.new_token", "token list": "users.tokens",
    "token revoke": "users.revoke_token",
    "user list": "users.users", "user show": "users.show", "user remove": "users.remove",
    "user grant": "users.change_permissions", "user revoke": "users.change_permissions",
}  # fmt: skip
_WRITTEN_BY = {"put": "the key", "del": "the key", "txn": "the keys", "import": "those keys"}
_WRITTEN_BY |= {"edit": "the key", "undo": "with --dry-run", "revert": "with --dry-run"}
_WRITTEN_BY |= dict.fromkeys(("witness set", "witness reset", "witness remove"), "the witness")


def load_handler(subcommand: str) -> Callable[[Client, RunSubcommand], int]:
    """Import and return the function that implements a subcommand."""
    is_diagnostic = subcommand in DIAGNOSTICS
    path = f"diagnostics.{subcommand}.run" if is_diagnostic else f"commands.{HANDLERS[subcommand]}"
    module, _, name = path.rpartition(".")
    handler: Callable[[Client, RunSubcommand], int]
    handler = getattr(import_module(f"anchor.cli.{module}"), name)
    return handler


def connect(plan: RunSubcommand) -> Client:
    """Return a client for the plan's endpoints. Only the long-running subcommands use sessions."""
    timeout, connect_timeout = plan.timeout_ms / 1000, plan.connect_timeout_ms / 1000
    sessions = plan.subcommand in {"lock", "elect", "cron"}
    return Client(plan.endpoints, timeout=timeout, patience=connect_timeout, sessions=sessions)


def run(plan: RunSubcommand) -> int:
    """Run the subcommand and return the exit code."""
    subject = " ".join((plan.subcommand, *plan.operands[:1]))
    handler = load_handler(plan.subcommand)
    for note in plan.notes:
        print_note(note)
    with connect(plan) as client:
        try:
            return handler(client, plan)
        except NoLeader as error:
            return fail(subject, f"no leader: {error}", NO_LEADER)
        except Unreachable as error:
            if _is_leaderless(client):
                # The node was still waiting for a leader when the client timed out.
                return fail(subject, f"no leader: {error}", NO_LEADER)
            reason = f"unreachable: {error}{endpoints_hint(plan.endpoints, error)}"
            return fail(subject, reason, UNREACHABLE)
        except CommitUnknown as error:
            hint = f"check {_WRITTEN_BY.get(plan.subcommand, 'the members')} before retrying"
            return fail(subject, f"outcome unknown: {error}; {hint}", ERROR)
        except (Refused, BadCredentials) as error:
            is_missing = (
                isinstance(error, Refused) and error.status == 404 and error.code != UPGRADING
            )
            reason = describe_error(error)
            if plan.subcommand.startswith(("user ", "token ")) and "no such route" in reason:
                reason = "a node has users and tokens only with --secure (see 'help security')"
            return fail(subject, reason, NOT_FOUND if is_missing else ERROR)


def _is_leaderless(client: Client) -> bool:
    """Return whether some nodes respond but none of them knows a leader."""
    from anchor.cli.commands import status  # noqa: PLC0415 - rarely needed

    results = status.fetch_statuses(client, min(client.timeout, status.PROBE_TIMEOUT_SECONDS))
    responses = [result for result in results.values() if isinstance(result, dict)]
    return bool(responses) and not any(map(status.knows_leader, responses))

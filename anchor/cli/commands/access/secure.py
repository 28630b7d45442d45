"""The ``secure`` subcommand: creates certificates, keys and the administrator token."""

from __future__ import annotations

import contextlib
import os
import shlex
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli.options import value_types
from anchor.cli.options.loader import unknown_variables
from anchor.cli.options.options import OWN, Option
from anchor.cli.parse.actions import LocalPlan, Plan
from anchor.cli.parse.sources import Sources
from anchor.cli.parse.subcommands import CommandLine, LocalSubcommand, Syntax
from anchor.cli.terminal.errors import fail, print_note
from anchor.cli.terminal.output import ERROR, OK, USAGE, ask, may_ask
from anchor.cli.usage.help import Help
from anchor.conventions.effects import Effect
from anchor.conventions.files import read_pem
from anchor.conventions.text import printable
from anchor.security.names import (
    ADMIN_HASH_FILE,
    ADMIN_TOKEN_FILE,
    ANY_NODE,
    ANY_NODE_DIRECTORY,
    CA_FILE,
    CA_KEY_FILE,
    NODE_FILES,
    linked_directory,
    set_default_directory,
)
from anchor.system.file_status import exists
from anchor.system.fsync import sync_ancestors, sync_directory

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from anchor.security.ca_rotation import Rotation

HOST_OPTIONS = (
    Option("node", "ID=HOST,...", value_types.nodes_and_hosts, OWN,
           "a node's ID, and the IP addresses and host names that clients use for it", "list"),
    Option("any-node", "HOST,...", value_types.certificate_hosts, OWN,
           "one certificate shared by all nodes, such as the pods of a StatefulSet; *.NAME is a "
           "wildcard", "list"),
)  # fmt: skip
SECURE_OPTIONS = (
    *HOST_OPTIONS,
    Option("user", "NAME,...", value_types.user_names, OWN,
           "issue a client certificate for this user", "list"),
)  # fmt: skip
_STEP_OPTION = Option(
    "step", "N", value_types.integer(1, 3), OWN,
    "take this step without a question; if it is the last one taken, change nothing",
)  # fmt: skip

_ACTIONS = {
    "new": Syntax(HOST_OPTIONS, summary="create a CA", takes_path=True),
    "add": Syntax(SECURE_OPTIONS, summary="issue more certificates", takes_path=True),
    "renew": Syntax(summary="reissue all certificates", takes_path=True),
    "rotate": Syntax((_STEP_OPTION,), summary="replace the CA, in three steps", takes_path=True),
    "admin": Syntax(summary="replace the administrator token", takes_path=True),
}
_WHOLE_DIRECTORY_ACTIONS = ("renew", "rotate", "admin")

_INSTALL = "sudo /usr/local/bin/anchor.pyz install"  # RHEL's sudo does not search that directory

_AFTER_RENEWAL = f"""\
Copy each directory to its machine, over the old one. A node from 'install' has
its own copy of the files, so also run this on its machine:
  {_INSTALL} --secure DIR
Running nodes load the new files within 5 s, without a restart."""

_AFTER_STEP = {
    1: """\
Every ca.crt now has the old CA and a new one.
Give {ca} to every other client, and restart the clients that keep running.""",
    2: """\
The new CA has reissued all certificates and keys.
Restart the clients that use one of them. Other clients need nothing.""",
    3: """\
Every ca.crt now has only the new CA.
Give {ca} to every other client, and restart the clients that keep running.""",
}
_AFTER_ROTATION = """\
A node rejects the old certificates once it has loaded these files, but keeps its
open connections. If a key has leaked, restart the nodes one at a time, and check
the members, users and tokens (anchor.pyz help reference-security)."""


@dataclass(frozen=True, slots=True)
class RunSecure(LocalPlan):
    """Run ``secure ACTION`` on ``directory``. ``nodes`` maps node IDs to host names."""

    action: str
    directory: Path
    nodes: Mapping[str, tuple[str, ...]]
    users: tuple[str, ...] = ()
    step: int | None = None


def run(plan: RunSecure) -> int:
    """Run the subcommand and return the exit code."""
    from anchor.security.pki_directory import PkiError  # noqa: PLC0415 - loads cryptography

    try:
        return _rotate(plan) if plan.action == "rotate" else _issue(plan)
    except PkiError as error:
        return fail(f"secure {plan.action}", str(error), ERROR)
    except BrokenPipeError:
        raise
    except OSError as error:
        reason = f"{error.filename or plan.directory}: {error.strerror or error}"
        return fail(f"secure {plan.action}", reason, ERROR)


def _issue(plan: RunSecure) -> int:
    from anchor.security import pki_directory  # noqa: PLC0415 - loads cryptography

    directory = plan.directory
    created: list[Path] = []
    renewed: list[Path] = []
    if plan.action == "new":
        created = pki_directory.create(directory, plan.nodes)
    elif plan.action == "add":
        created, renewed = pki_directory.add(directory, plan.nodes, plan.users)
    elif plan.action == "renew":
        renewed = pki_directory.renew(directory)
    else:
        pki_directory.replace_administrator(directory)
    warning = pki_directory.ca_expiry_warning(directory) if plan.action in {"add", "renew"} else ""
    if plan.action == "admin":
        print(_admin_token_message(directory), flush=True)
    if created:
        print(f"Created {_display_paths(created)}.\n{_next_steps(plan, created)}", flush=True)
    if renewed:
        outcome = "Renewed" if plan.action == "renew" else "Added the names to"
        print(f"{outcome} {_display_paths(renewed)}.\n{_AFTER_RENEWAL}", flush=True)
    if warning:
        print_note(warning)
    return OK


def _rotate(plan: RunSecure) -> int:
    """Take the next step. A later one than the first needs its number or a confirmation.

    Nothing here shows whether the files were distributed, so a mere repeat must not advance.
    """
    from anchor.security.ca_rotation import Rotation  # noqa: PLC0415 - loads cryptography

    rotation = Rotation(plan.directory)
    taken = rotation.steps_taken()
    step = plan.step or taken + 1
    command = f"anchor.pyz secure rotate {shlex.quote(_display_path(plan.directory))} --step"
    if step not in {taken, taken + 1}:
        state = f"step {taken} of 3 is the last one taken" if taken else "no rotation is under way"
        reason = Effect.NONE.explain(f"--step {step}: {state}", "changed")
        return fail("secure rotate", f"{reason}; the next step is: {command} {taken + 1}", ERROR)
    if taken and plan.step is None:
        distributed = f"every node and client use the files of step {taken}"
        question = f"Step {step} locks out those with older files. Does {distributed}?"
        if not (may_ask() and ask(question)):
            advice = f"first let {distributed}, and then run: {command} {step}"
            reason = f"{Effect.NONE.phrase('changed')}; {advice}"
            return fail("secure rotate", reason, ERROR if may_ask() else USAGE)
    if step > taken:
        rotation.take_next_step()
    outcome = "is done" if step > taken else "was already done"
    print(f"Step {step} of 3 {outcome}. {_duties(plan, rotation, step, command)}", flush=True)
    return OK


def _duties(plan: RunSecure, rotation: Rotation, step: int, command: str) -> str:
    """Return what to distribute after a step, and how to continue."""
    if rotation.has_old_ca_expired:
        return f"The old CA has expired, so distribute nothing yet. Run:\n  {command} {step + 1}"
    lines = [
        _AFTER_STEP[step].format(ca=_display_path(plan.directory / CA_FILE)),
        f"Distribute {_display_paths(rotation.subdirectories)}.",
        _AFTER_RENEWAL,
    ]
    if any(each.name == ANY_NODE_DIRECTORY for each in rotation.subdirectories):
        lines.append("On Kubernetes, update the Secret (anchor.pyz help reference-kubernetes).")
    if step == 3:
        return "\n".join((*lines, _AFTER_ROTATION))
    lines += [
        "Once every node has logged 'loaded a new certificate', and the clients are done:",
        f"  {command} {step + 1}",
    ]
    return "\n".join(lines)


def _admin_token_message(directory: Path) -> str:
    from anchor.security.users import hash_token, token_id  # noqa: PLC0415 - loads protobuf

    token = directory / ADMIN_TOKEN_FILE
    shown_id = token_id(hash_token(token.read_bytes().strip()))
    lines = [f"New administrator token: {_display_path(token)} (ID {shown_id} in 'token list')."]
    if exists(directory / CA_FILE):
        lines += [*_activation_steps(directory), *_make_default(directory)]
    else:
        word = shlex.quote(_display_path(directory))
        lines += [
            f"To activate it, run a node with --secure {word} in addition to",
            "--tls-cert or the other TLS flags (anchor.pyz help reference-security).",
            f"Nodes need only {ADMIN_HASH_FILE}.",
        ]
    return "\n".join(lines)


def _activation_steps(directory: Path) -> list[str]:
    from anchor.cli.serve.systemd import CERTIFICATE_DIRECTORY  # noqa: PLC0415 - slow to import

    if directory.resolve() == CERTIFICATE_DIRECTORY.resolve():
        return ["The installed node accepts it at once, without a restart."]
    if exists(directory / NODE_FILES[0]):
        return [
            "A node that runs with this directory accepts it at once. An installed node needs:",
            f"  {_INSTALL} --secure {shlex.quote(_display_path(directory))}",
        ]
    return [
        f"To activate it, copy the new {ADMIN_HASH_FILE} to a running node's directory.",
        f"If that node is installed, then run: {_INSTALL} --secure DIR",
    ]


def _next_steps(plan: RunSecure, created: Sequence[Path]) -> str:
    if not any(exists(path / NODE_FILES[0]) for path in created):
        return (
            "Copy the certificate and key to the client. Then grant the user permissions:\n"
            f"  anchor.pyz user grant {shlex.quote(plan.users[0])} --read PREFIX"
        )
    lines = [
        "Copy each node's directory to its machine, and add this flag to the node's options:",
        "  --secure DIR",
    ]
    if plan.action == "new":
        files = [_display_path(plan.directory / name) for name in
                 (CA_FILE, ADMIN_TOKEN_FILE, CA_KEY_FILE)]  # fmt: skip
        lines += [
            f"Clients need {files[0]}. {files[1]} grants full access, and",
            f"{files[2]} can sign a certificate for any identity: keep both secret.",
        ]
        lines += _make_default(plan.directory)
    return "\n".join(lines)


def _make_default(directory: Path) -> list[str]:
    with contextlib.suppress(OSError):  # clients then need --ca and --token-file
        previous = linked_directory(os.environ)
        link = set_default_directory(directory, os.environ)
        sync_directory(link.parent)
        sync_ancestors(link.parent)
        lines = ["Your subcommands and Python clients on this machine now use these by default."]
        if previous is not None and read_pem(previous / CA_FILE) != read_pem(directory / CA_FILE):
            ca_path, token = (
                shlex.quote(_display_path(previous / name)) for name in (CA_FILE, ADMIN_TOKEN_FILE)
            )
            lines += [
                f"The previous default was {_display_path(previous)}. For that cluster, pass:",
                f"  --ca {ca_path} --token-file {token}",
            ]
        return lines
    return []


def _display_paths(paths: Sequence[Path]) -> str:
    return ", ".join(map(_display_path, paths))


def _display_path(path: Path) -> str:
    with contextlib.suppress(OSError, ValueError):
        return f"./{path.absolute().relative_to(Path.cwd())}"
    return str(path)


def _parse(line: CommandLine) -> Plan:
    flags, problems = line.flags, line.problems
    sources = Sources(flags.options)
    nodes = dict(sources.get("node", {}))
    if "any-node" in sources.given:
        nodes[ANY_NODE] = sources.get("any-node", ())
    users, step = sources.get("user", ()), sources.get("step")
    action, *operands = line.operands or ("",)
    directory = _directory_operand(operands, action, problems)
    if action not in _ACTIONS:
        problem = f"unknown action {printable(action, 60)}" if action else "missing action"
        problems[:] = [f"secure: {problem}; use new, add, renew, rotate or admin"]
    elif action != "rotate" and "step" in sources.given:
        problems.append("--step: applies only to secure rotate")
    elif action == "renew" and nodes:
        problems.append(
            "secure renew: applies to the whole directory; to add a name to a node's certificate, "
            "run secure add with these flags"
        )
    elif action in _WHOLE_DIRECTORY_ACTIONS and sources.given.keys() - {"step"}:
        problems.append(f"secure {action}: applies to the whole directory; remove the flags")
    elif action == "new" and users:
        problems.append("--user: applies only to secure add")
    elif action not in _WHOLE_DIRECTORY_ACTIONS and not (flags.options or flags.unknown):
        problems.append(f"secure {action}: specify a node, such as --node node1=10.0.0.1")
    if problems:
        return line.usage_errors()
    return RunSecure(
        action, directory, nodes, users, step, warnings=tuple(unknown_variables(line.environ))
    )


def _directory_operand(operands: Sequence[str], action: str, problems: list[str]) -> Path:
    if len(operands) != 1:
        problems.append(f"secure {action}: usage: secure {action} DIR")
        return Path()
    try:
        return value_types.path(operands[0])
    except ValueError as error:
        problems.append(f"secure {action}: {error}")
        return Path()


_FILES_HELP = """\
DIR gets one subdirectory per node. Copy it to the node's machine and start the
node with --secure SUBDIRECTORY. Certificates are also valid for localhost.
Clients need ca.crt. admin.token is the administrator's token. ca.key signs new
certificates: do not store it on any node."""

_RELOAD_HELP = """\
Copy each changed subdirectory to its node, which loads it without a restart.
An installed node gets the files from install --secure."""

_HELP = {
    "new": Help(
        "secure new DIR",
        "create a CA and certificates, for a new cluster or to enable TLS on one",
        examples=(
            (
                "anchor.pyz secure new ./secure \\\n"
                "  --node node1=host1 --node node2=host2 --node node3=host3"
            ),
        ),
        page="security",
        details=_FILES_HELP,
        flags=HOST_OPTIONS,
    ),
    "add": Help(
        "secure add DIR",
        "issue certificates for more nodes or users, or add names to a node's",
        examples=(
            "anchor.pyz secure add ./secure --node node4=host4,10.0.0.4",
            "anchor.pyz secure add ./secure --node node1=anchor.example.com",
        ),
        page="security",
        details=(
            "Creates a subdirectory of DIR for each new node or user. The certificate of an "
            "existing node keeps its names and gets the new ones. To remove a name, delete the "
            f"node's subdirectory first, and list the names to keep.\n\n{_RELOAD_HELP}"
        ),
        flags=SECURE_OPTIONS,
    ),
    "renew": Help(
        "secure renew DIR",
        "reissue all certificates for another 825 days",
        examples=("anchor.pyz secure renew ./secure",),
        page="security",
        details=(
            "Renews the certificates of all nodes and users in DIR, with the same names. The CA "
            f"stays the same, so clients keep their ca.crt.\n\n{_RELOAD_HELP}"
        ),
    ),
    "rotate": Help(
        "secure rotate DIR",
        "take the next of the three steps that replace the CA",
        examples=(
            "anchor.pyz secure rotate ./secure",
            "anchor.pyz secure rotate ./secure --step 2",
        ),
        page="reference-security",
        details=(
            "Step 1 adds a new CA to every ca.crt, step 2 reissues all certificates, and step 3 "
            "removes all other CAs. Each step names the files to distribute before the next. "
            "Steps 2 and 3 ask whether you have done so. Repeat an interrupted step to finish it."
        ),
        flags=(_STEP_OPTION,),
    ),
    "admin": Help(
        "secure admin DIR",
        "replace a lost administrator token",
        examples=("anchor.pyz secure admin ./secure",),
        page="reference-security",
        details="DIR may also be a node's subdirectory.",
    ),
}


SUBCOMMANDS = {
    "secure": LocalSubcommand(
        _parse, _HELP, Syntax((*SECURE_OPTIONS, _STEP_OPTION)), actions=_ACTIONS
    )
}

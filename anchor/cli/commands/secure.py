"""The ``secure`` subcommand: creates certificates, keys and the administrator token."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli.errors import fail, print_note
from anchor.cli.output import ERROR, OK
from anchor.security import pki_directory
from anchor.security.default_directory import linked_directory, set_default_directory
from anchor.security.names import ADMIN_HASH_FILE, ADMIN_TOKEN_FILE, CA_FILE, CA_KEY_FILE
from anchor.security.users import hash_token, token_id

if TYPE_CHECKING:
    from anchor.cli.parse.actions import RunSecure


def run(plan: RunSecure) -> int:
    """Run the subcommand and return the exit code."""
    directory = plan.directory
    try:
        if plan.action == "new":
            paths = pki_directory.create(directory, plan.nodes)
        elif plan.action == "add":
            paths = pki_directory.add(directory, plan.nodes, plan.users)
        elif plan.action == "renew":
            paths = pki_directory.renew(directory)
        else:
            paths = pki_directory.replace_administrator(directory)
        warning = (
            pki_directory.ca_expiry_warning(directory) if plan.action in {"add", "renew"} else ""
        )
    except pki_directory.PkiError as error:
        return fail(f"secure {plan.action}", str(error), ERROR)
    except OSError as error:
        reason = f"{error.filename or directory}: {error.strerror or error}"
        return fail(f"secure {plan.action}", reason, ERROR)
    action = "Renewed" if plan.action == "renew" else "Created"
    if plan.action == "admin":
        print(_admin_token_message(directory), flush=True)
    else:
        print(f"{action} {', '.join(map(_display_path, paths))}.\n{_next_steps(plan)}", flush=True)
    if warning:
        print_note(warning)
    return OK


def _admin_token_message(directory: Path) -> str:
    token = directory / ADMIN_TOKEN_FILE
    shown_id = token_id(hash_token(token.read_bytes().strip()))
    lines = [f"New administrator token: {_display_path(token)} (ID {shown_id} in 'token list')."]
    if (directory / CA_FILE).exists():
        lines.append(
            f"To activate it, copy the new {ADMIN_HASH_FILE} to a running node's directory."
        )
        lines += _make_default(directory)
    else:
        lines += [
            f"To activate it, run a node with --secure {_display_path(directory)} in addition to",
            "--tls-cert or the other TLS flags (anchor.pyz help certificates).",
            f"Nodes need only {ADMIN_HASH_FILE}.",
        ]
    return "\n".join(lines)


def _next_steps(plan: RunSecure) -> str:
    if plan.action == "renew":
        return "Copy the files to their machines. Running nodes reload them automatically."
    if not plan.nodes:
        return (
            "Copy the certificate and key to the client. Then grant the user permissions:\n"
            f"  anchor.pyz user grant {plan.users[0]} --read PREFIX"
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
        set_default_directory(directory, os.environ)
        lines = ["Your subcommands and Python clients on this machine now use these by default."]
        if previous is not None and _read_ca(previous) != _read_ca(directory):
            ca_path, token = (
                _display_path(previous / name) for name in (CA_FILE, ADMIN_TOKEN_FILE)
            )
            lines += [
                f"The previous default was {_display_path(previous)}. For that cluster, pass:",
                f"  --ca {ca_path} --token-file {token}",
            ]
        return lines
    return []


def _read_ca(directory: Path) -> bytes:
    return (directory / CA_FILE).read_bytes()


def _display_path(path: Path) -> str:
    with contextlib.suppress(OSError, ValueError):
        return f"./{path.absolute().relative_to(Path.cwd())}"
    return str(path)

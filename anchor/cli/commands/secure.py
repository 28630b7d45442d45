"""The verb ``secure``: certificates, keys and the administrator's token."""

from __future__ import annotations

import contextlib
import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli.errors import fail
from anchor.cli.output import ERROR, OK
from anchor.security import pki_directory
from anchor.security.default_directory import remember, remembered
from anchor.security.names import (
    ADMIN_HASH_FILE,
    ADMIN_TOKEN_FILE,
    AUTHORITY_FILE,
    AUTHORITY_KEY_FILE,
)
from anchor.security.users import hash_of_token, token_id

if TYPE_CHECKING:
    from anchor.cli.parse import RunSecure


def run(plan: RunSecure) -> int:
    """Do it and return the exit code."""
    directory = plan.directory
    try:
        if plan.action == "new":
            made = pki_directory.create(directory, plan.nodes)
        elif plan.action == "add":
            made = pki_directory.add(directory, plan.nodes, plan.users)
        elif plan.action == "renew":
            made = pki_directory.renew(directory)
        else:
            made = pki_directory.replace_administrator(directory)
        warning = (
            pki_directory.ca_expiry_warning(directory) if plan.action in {"add", "renew"} else ""
        )
    except pki_directory.FolderError as error:
        return fail(f"secure {plan.action}", str(error), ERROR)
    except OSError as error:
        why = f"{error.filename or directory}: {error.strerror or error}"
        return fail(f"secure {plan.action}", why, ERROR)
    said = "Renewed" if plan.action == "renew" else "Made"
    if plan.action == "admin":
        print(_of_administrator(directory), flush=True)
    else:
        print(f"{said} {', '.join(map(_shown, made))}.", _what_now(plan), sep="\n", flush=True)
    if warning:
        print(warning, file=sys.stderr, flush=True)
    return OK


def _of_administrator(directory: Path) -> str:
    token = directory / ADMIN_TOKEN_FILE
    shown_id = token_id(hash_of_token(token.read_bytes().strip()))
    lines = [f"{_shown(token)} is the new administrator's token, {shown_id} in token list."]
    if (directory / AUTHORITY_FILE).exists():
        lines.append(
            f"It holds once the new {ADMIN_HASH_FILE} is in the folder of a node that runs."
        )
        lines += _remembered(directory)
    else:
        lines += [
            f"It holds once a node runs with --secure {_shown(directory)}, beside --tls-cert,",
            f"--tls-key and --tls-ca. Nodes need {ADMIN_HASH_FILE} alone: keep the token.",
        ]
    return "\n".join(lines)


def _what_now(plan: RunSecure) -> str:
    if plan.action == "renew":
        return "Copy each to where it is used. Nodes take theirs as they run."
    if not plan.nodes:
        return (
            "Copy it to the client, which proves with it who it is. An administrator says what it\n"
            f"may do, like: anchor.pyz user grant {plan.users[0]} --read PREFIX"
        )
    lines = [
        "Copy each node's folder to its machine, and start the node as ever with one more flag:",
        "  --secure FOLDER",
    ]
    if plan.action == "new":
        files = [_shown(plan.directory / name) for name in
                 (AUTHORITY_FILE, ADMIN_TOKEN_FILE, AUTHORITY_KEY_FILE)]  # fmt: skip
        lines += [
            f"Clients need {files[0]}. Whoever has {files[1]} may do everything,",
            f"and whoever has {files[2]} can be anybody: keep both to yourself.",
        ]
        lines += _remembered(plan.directory)
    return "\n".join(lines)


def _remembered(directory: Path) -> list[str]:
    with contextlib.suppress(OSError):  # then they have to be told
        before = remembered(os.environ)
        remember(directory, os.environ)
        lines = ["On this machine, verbs and programs of yours find what they need."]
        if before is not None and _authority_of(before) != _authority_of(directory):
            authority, token = (
                _shown(before / name) for name in (AUTHORITY_FILE, ADMIN_TOKEN_FILE)
            )
            lines += [
                f"They found {_shown(before)} until now. For its nodes, tell them from here on:",
                f"  --ca {authority} --token-file {token}",
            ]
        return lines
    return []


def _authority_of(directory: Path) -> bytes:
    return (directory / AUTHORITY_FILE).read_bytes()


def _shown(path: Path) -> str:
    with contextlib.suppress(OSError, ValueError):
        return f"./{path.absolute().relative_to(Path.cwd())}"
    return str(path)

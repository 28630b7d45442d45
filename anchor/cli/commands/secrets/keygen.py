"""The ``keygen`` subcommand, which creates an identity and its recipient."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from anchor.cli.commands.secrets.git_exclude import exclude_from_git
from anchor.cli.parse.actions import LocalPlan, Plan
from anchor.cli.parse.subcommands import CommandLine, LocalSubcommand, Syntax, inapplicable
from anchor.cli.terminal.errors import describe_file_error, fail, print_error
from anchor.cli.terminal.output import ERROR, OK
from anchor.cli.usage.help import Help
from anchor.client.encryption import new_key_pair
from anchor.system.file_status import is_file
from anchor.system.fsync import sync, sync_ancestors, sync_directory

_MAX_LINE_BYTES = 4096


@dataclass(frozen=True, slots=True)
class RunKeygen(LocalPlan):
    """Create a key pair."""

    file: Path


def run(plan: RunKeygen) -> int:
    """Write the identity to a new private file, and print its recipient once that is durable."""
    identity, recipient = new_key_pair()
    try:
        with open(plan.file, "xb", opener=partial(os.open, mode=0o600)) as file:
            file.write(f"# public key: {recipient}\n{identity}\n".encode())
            file.flush()
            sync(file.fileno())
        sync_directory(plan.file.parent)
        sync_ancestors(plan.file.parent)
    except FileExistsError:
        return fail("keygen", f"{plan.file} exists, and may hold a key; name a new file", ERROR)
    except OSError as error:
        return fail("keygen", describe_file_error(error), ERROR)
    try:
        exclude_from_git(plan.file)
    except OSError as error:
        reason = describe_file_error(error)
        print_error(f"warning: cannot hide {plan.file} from Git: {reason}; add it to .gitignore")
    print(f"\n{recipient}" if _continues_line() else recipient, flush=True)
    return OK


def _continues_line() -> bool:
    """Return whether the output is a file that ends in a comment or a key, without a newline."""
    path = Path("/dev/stdout")  # The descriptor itself is not open for reading.
    with suppress(OSError):
        if is_file(path):
            with path.open("rb") as file:
                file.seek(max(0, path.stat().st_size - _MAX_LINE_BYTES))
                return bool(re.search(rb"#|age1|ssh-", file.read().rpartition(b"\n")[2]))
    return False


def _parse_keygen(line: CommandLine) -> Plan:
    if len(line.operands) != 1 or line.operands[0] in {"", "-"}:
        line.problems.append("keygen: usage: keygen FILE")
    return line.usage_errors() if line.problems else RunKeygen(Path(line.operands[0]))


SUBCOMMANDS = {
    "keygen": LocalSubcommand(
        _parse_keygen,
        Help(
            "keygen FILE", "create a key pair for encrypted values",
            examples=("anchor.pyz keygen key.txt >> recipients.txt",), page="secrets",
            details="Writes the private key, for --identity, to a new file that only you can "
            "read. In a Git repository, it adds that file to .git/info/exclude. Prints the public "
            "key, for --recipient or --backup-recipient.",
        ),
        Syntax(takes_path=True), misplaced=inapplicable("keygen"),
    ),
}  # fmt: skip

"""The ``backup confirm`` subcommand."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.cli.parse.subcommands import Subcommand
from anchor.cli.remote.routes import reading
from anchor.cli.terminal.errors import fail
from anchor.cli.terminal.output import ERROR, OK
from anchor.conventions.text import printable

if TYPE_CHECKING:
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client


def confirm(client: Client, _plan: RunSubcommand) -> int:
    """Let all members accept a backup location that has lost its earlier backups."""
    document = client.administer("POST", "/backup/confirm")
    with reading("/backup/confirm"):
        names = printable(", ".join(document["confirmed"]))
        missing = [f"{each['id']}: {each['detail']}" for each in document["missing"]]
    print(f"confirmed on {names}" if names else "no member has found its location changed")
    return fail("backup confirm", "; ".join(missing), ERROR) if missing else OK


SUBCOMMANDS = {
    "backup confirm": Subcommand(
        confirm, (0, 0),
        "A node warns when its --backup-to location no longer has the earlier backups, and pauses "
        "its backups if that looks like a missing mount. This ends both, on all running members. "
        "It also lets a restored cluster without --backup-recipient stop encrypting its backups.",
        examples=("anchor.pyz backup confirm",), page="reference-backups",
    ),
}  # fmt: skip

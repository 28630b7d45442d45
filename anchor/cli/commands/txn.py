"""The verb ``txn``: a transaction, written as ``POST /txn`` takes it."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from anchor.cli.errors import fail
from anchor.cli.output import ERROR, NOT_AS_EXPECTED, OK, USAGE, write_json
from anchor.cli.streams import STANDARD, source

if TYPE_CHECKING:
    from anchor.cli.parse import RunVerb
    from anchor.client import Client

BYTES_MAX = 8 << 20
"""More than any node takes."""


def transact(client: Client, plan: RunVerb) -> int:
    """Do it, and print what was done."""
    if not plan.operands and sys.stdin.isatty():
        return fail("txn", "give a FILE, or '-' to type it and end with Ctrl-D", USAGE)
    name = plan.operands[0] if plan.operands else STANDARD
    try:
        with source(name) as file:
            written = file.read(BYTES_MAX + 1)
    except OSError as error:
        return fail("txn", f"{name}: {error.strerror or error}", ERROR)
    if len(written) > BYTES_MAX:
        return fail("txn", "it is over 8 MiB, more than any node takes", ERROR)
    outcome = client.txn_json(written)
    write_json(outcome)
    return OK if outcome.get("succeeded") else NOT_AS_EXPECTED

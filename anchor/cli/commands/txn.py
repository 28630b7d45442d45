"""The ``txn`` subcommand, which sends a transaction in the format of ``POST /txn``."""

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
"""Exceeds the largest transaction that any node accepts."""


def transact(client: Client, plan: RunVerb) -> int:
    """Run the transaction and print the result as JSON."""
    if not plan.operands and sys.stdin.isatty():
        return fail("txn", "missing FILE; pass '-' to type it and end with Ctrl-D", USAGE)
    name = plan.operands[0] if plan.operands else STANDARD
    try:
        with source(name) as file:
            written = file.read(BYTES_MAX + 1)
    except OSError as error:
        return fail("txn", f"{name}: {error.strerror or error}", ERROR)
    if len(written) > BYTES_MAX:
        return fail("txn", "the transaction exceeds the maximum size of 8 MiB", ERROR)
    outcome = client.txn_json(written)
    write_json(outcome)
    return OK if outcome.get("succeeded") else NOT_AS_EXPECTED

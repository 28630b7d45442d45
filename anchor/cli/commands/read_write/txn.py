"""The ``txn`` subcommand, which sends a transaction in the format of ``POST /txn``."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from anchor.cli.options.options import ALLOW_CIPHERTEXT_SWITCH, ALLOW_PLAIN_SWITCH, MESSAGE_OPTION
from anchor.cli.parse.subcommands import Subcommand
from anchor.cli.remote.secrets import check_plain_writes, reject_ciphertext
from anchor.cli.terminal.errors import fail
from anchor.cli.terminal.output import ERROR, OK, PRECONDITION_FAILED, USAGE, write_json
from anchor.cli.terminal.streams import STDIO, open_input
from anchor.client.http.responses import PARSE_ERRORS, bytes_of
from anchor.conventions.effects import Effect
from anchor.conventions.files import decode
from anchor.conventions.json_fields import parse_request
from anchor.conventions.text import describe_unusable_secret, is_encrypted

if TYPE_CHECKING:
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client

MAX_TRANSACTION_BYTES = 8 << 20
"""Exceeds the largest transaction that any node accepts."""


def transact(client: Client, plan: RunSubcommand) -> int:
    """Run the transaction and print the result as JSON."""
    if not plan.operands and sys.stdin.isatty():
        return fail("txn", "missing FILE; pass '-' to type it and end with Ctrl-D", USAGE)
    name = plan.operands[0] if plan.operands else STDIO
    try:
        with open_input(name) as file:
            body = file.read(MAX_TRANSACTION_BYTES + 1)
        if len(body) > MAX_TRANSACTION_BYTES:
            return fail("txn", "the transaction exceeds the maximum size of 8 MiB", ERROR)
        body = decode(body).encode()
    except OSError as error:
        return fail("txn", f"{name}: {error.strerror or error}", ERROR)
    try:
        puts = _puts(body)
    except PARSE_ERRORS as error:  # The guard must not pass what it cannot read.
        from anchor.cli.importer.validation import transaction_error  # noqa: PLC0415 - slow

        return fail("txn", Effect.NONE.explain(transaction_error(body) or error, "written"), ERROR)
    for key, value in puts:
        if problem := describe_unusable_secret(value):
            reject_ciphertext(plan, key, problem)
    check_plain_writes(
        client, plan, lambda: [key for key, value in puts if not is_encrypted(value)]
    )
    outcome = client.txn_json(body, message=plan.options.get("message"))
    write_json(outcome)
    return OK if outcome.get("succeeded") else PRECONDITION_FAILED


def _puts(transaction: bytes) -> list[tuple[bytes, bytes]]:
    """Return the keys and values that either branch writes. Raises ``PARSE_ERRORS``."""
    puts = []
    parts = parse_request(transaction)
    for step in (*parts.get("then", ()), *parts.get("else", ())):
        value = bytes_of(step.get("value", ""), step.get("encoding", "utf-8"))
        if step.get("put"):
            puts.append((bytes_of(step["put"], step.get("key_encoding", "utf-8")), value))
    return puts


SUBCOMMANDS = {
    "txn": Subcommand(
        transact, (0, 1),
        'Reads {"if": [...], "then": [...], "else": [...]} from FILE or standard input, for '
        'example {"if": [{"key": "a", "version": 0}], "then": [{"put": "a", "value": "1"}]}. '
        "Prints the result as JSON. Exits with 4 if the conditions were not met.",
        examples=("""echo '{"then": [{"put": "a", "value": "1"}]}' | anchor.pyz txn""",),
        page="keys",
        options=(MESSAGE_OPTION,), switches=(ALLOW_PLAIN_SWITCH, ALLOW_CIPHERTEXT_SWITCH),
        what_to_check="the keys",
    ),
}  # fmt: skip

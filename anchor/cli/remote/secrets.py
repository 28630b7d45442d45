"""Encrypts and decrypts values as a subcommand's flags specify, and guards against plain text.

The recipients come only from flags. If the cluster supplied them, a node could add its own.
:mod:`anchor.client.encryption` is imported only once a value needs it.
"""

from __future__ import annotations

import json
import os
from itertools import islice
from typing import TYPE_CHECKING

from anchor.cli.options.options import ALLOW_PLAIN_SWITCH
from anchor.cli.terminal.errors import SecretError
from anchor.cli.terminal.output import ERROR, PRECONDITION_FAILED
from anchor.client import Refused
from anchor.client.connections import JSON_CONTENT, ReadOnlyRequest
from anchor.client.core.responses import UPGRADING, parsing
from anchor.client.entries import bytes_of
from anchor.client.partial_listing import readable_pages
from anchor.client.sync_io import run_sync
from anchor.client.transactions import Key, outcome_of
from anchor.conventions.effects import Effect
from anchor.conventions.text import is_encrypted

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client

_MAX_NAMED_KEYS = 4096  # For more, their common prefix is listed.
_BATCH_KEYS = 64


def plain_text_error(plan: RunSubcommand, key: bytes) -> SecretError:
    """Return the error for plain text that would replace the encrypted value of a key."""
    advice = "--allow-plain to store it in clear"
    if plan.subcommand in {"put", "import"}:
        advice = f"--recipient to encrypt it, or {advice}"
    reason = Effect.NONE.explain("is encrypted, and plain text would replace it", "written")
    return SecretError(key, f"{reason}; pass {advice}", PRECONDITION_FAILED)


def encrypted(plan: RunSubcommand, key: bytes, value: bytes) -> bytes:
    """Return the value to store, which is unchanged without recipients. Raises SecretError."""
    if not plan.recipients:
        return value
    if is_encrypted(value):  # A program would get the inner ciphertext as its password.
        raise SecretError(
            key, "is already encrypted; omit the recipients to copy it, or use reencrypt", ERROR
        )
    from anchor.client.encryption import encrypt  # noqa: PLC0415 - rarely needed

    return encrypt(value, plan.recipients)


def decrypted(plan: RunSubcommand, key: bytes, value: bytes) -> bytes:
    """Return the plain text of any value. Raises DecryptionError."""
    if not is_encrypted(value):
        return value
    from anchor.client.encryption import decrypt  # noqa: PLC0415 - rarely needed

    return decrypt(key, value, plan.options.get("identity"))


def check_plain_writes(
    client: Client, plan: RunSubcommand, read_keys: Callable[[], Iterable[bytes]]
) -> None:
    """Raise SecretError if one of the keys is encrypted, as far as the user may read them.

    ``read_keys`` returns the keys that will get plain text, and may be called twice.
    """
    if ALLOW_PLAIN_SWITCH.flag in plan.switches:
        return
    keys = filter(client._read_permission(), read_keys())  # noqa: SLF001 - no public method
    first = list(islice(keys, _MAX_NAMED_KEYS + 1))
    found = _secrets_among(client, first) if len(first) <= _MAX_NAMED_KEYS else None
    if found is None:
        prefix = os.path.commonprefix(first) or b""  # noqa: RUF071 - not paths
        for key in keys:
            while not key.startswith(prefix):
                prefix = prefix[:-1]
        secrets = set(_encrypted_keys(client, prefix))
        found = [key for key in (read_keys() if secrets else ()) if key in secrets]
    if found:
        raise plain_text_error(plan, found[0])


def _is_final(error: Refused) -> bool:
    """Return whether a request is denied, invalid or too new for the cluster, unlike an outage."""
    return error.status in {400, 403, 404, 405, 413, 414, 422} or error.code == UPGRADING


def _secrets_among(client: Client, keys: list[bytes]) -> list[bytes] | None:
    """Return the encrypted ones, or None if a batch of them is denied or too large."""
    found = []
    try:
        for start in range(0, len(keys), _BATCH_KEYS):
            reads = {"then": [Key(key).get() for key in keys[start : start + _BATCH_KEYS]]}
            request = ReadOnlyRequest("POST", "/txn", json.dumps(reads).encode(), JSON_CONTENT)
            response = run_sync(client._operations._call(request, None))  # noqa: SLF001 - ``txn`` counts as a write
            entries = (each.entry for each in outcome_of(response).results)
            found += [entry.key for entry in entries if entry and is_encrypted(entry.value)]
    except Refused as error:
        if not _is_final(error):
            raise
        return None
    return found


def _encrypted_keys(client: Client, prefix: bytes) -> Iterator[bytes]:
    pages = readable_pages(client, "/kv", prefix, "linearizable", lambda: None, values=b"true")
    try:
        for response, page in pages:
            with parsing(response):
                for entry in page["entries"]:
                    if is_encrypted(bytes_of(entry["value"], entry["encoding"])):
                        yield bytes_of(entry["key"], entry["key_encoding"])
    except Refused as error:
        if not _is_final(error):
            raise

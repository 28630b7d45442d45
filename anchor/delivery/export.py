"""``export --format``: renders the keys of an export, and writes them as files."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from anchor.api.kv.ndjson import text_to_bytes
from anchor.conventions.text import printable
from anchor.delivery.files import write_destination
from anchor.delivery.source import Input
from anchor.delivery.target import DeliveryError

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path


def input_of(prefix: bytes, chunks: Iterable[bytes]) -> Input:
    """Return the keys in an export's JSON lines, which do not tell their revision."""
    keys = {}
    for fields in map(json.loads, b"".join(chunks).splitlines()):
        key = text_to_bytes(fields["key"], fields.get("key_encoding"))
        keys[key[len(prefix) :]] = text_to_bytes(fields["value"], fields.get("encoding"))
    return Input(0, {prefix: keys})


def write_files(directory: Path, files: dict[str, bytes]) -> None:
    """Add or replace files in a directory, and keep its other files. Raises DeliveryError.

    Nothing is written if something else is in the way of a file.
    """
    for path in (directory / name for name in files):
        is_taken = path.exists() and not path.is_file()
        if is_taken or any(each.exists() and not each.is_dir() for each in path.parents):
            raise DeliveryError(
                f"cannot write {printable(str(path), 300)}: it is not a regular file, or a file is "
                "in the place of its directory; remove that, or name another directory"
            )
    write_destination(directory, files)

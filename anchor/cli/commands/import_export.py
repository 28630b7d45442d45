"""The ``import`` and ``export`` subcommands, which transfer keys and values as JSON lines.

A file is imported in blocks of lines. After any failure, every acknowledged block was applied, and
the block in flight may have been applied in part. A block is resent only if a node responded that
it stopped processing it; otherwise a delayed copy could overwrite later writes.
"""

from __future__ import annotations

import json
import os
import re
from binascii import a2b_base64
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

from anchor.cli.config.value_types import printable
from anchor.cli.errors import fail
from anchor.cli.importers import Unreadable, content_of
from anchor.cli.output import ERROR, OK
from anchor.cli.progress import Progress
from anchor.cli.streams import STANDARD, destination, is_standard_output, size_of, source
from anchor.client import ClientError, Refused
from anchor.client.connections import Request
from anchor.client.download import open_download

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from anchor.cli.importers import Content
    from anchor.cli.parse import RunVerb
    from anchor.client import Client

BLOCK_BYTES = 1 << 20
LINE_BYTES_MAX = 32 << 20
"""Exceeds the size of the largest value in any encoding."""


def import_file(client: Client, plan: RunVerb) -> int:
    """Import the keys in a file."""
    return _transferred(import_lines, client, plan)


def export_file(client: Client, plan: RunVerb) -> int:
    """Export all keys and values."""
    return _transferred(export_lines, client, plan)


def _transferred(transfer: Callable[[Client, RunVerb], None], client: Client, plan: RunVerb) -> int:
    try:
        transfer(client, plan)
    except BrokenPipeError:
        raise
    except OSError as error:
        where = f"{error.filename}: " if error.filename else ""
        return fail(plan.verb, f"{where}{error.strerror or error}", ERROR)
    except Unreadable as error:
        return fail(plan.verb, str(error), ERROR)
    return OK


def import_lines(client: Client, plan: RunVerb) -> None:
    """Import a file and print the count. Raises ClientError, OSError or ImportFormatError."""
    name = plan.operands[0]
    with source(name) as file:
        content = content_of(file, BLOCK_BYTES)
        with Progress("importing", content.lines_bytes or size_of(file)) as progress:
            done = _load(client, name, content, progress)
    said = f"{done} {content.unit}s are done"
    if content.leased.count:
        said += f"; {content.leased.count} of them had leases and were imported without a TTL"
    print(said, flush=True)


def _load(client: Client, name: str, content: Content, progress: Progress) -> int:
    """Send all lines and return their count. On failure, report the progress and re-raise."""
    done = under_way = 0
    block = b""
    try:
        for block in _blocks(content.pieces):
            under_way = block.count(b"\n")
            client.load(block)
            done, under_way = done + under_way, 0
            progress.add(len(block))
    except (ClientError, Unreadable, KeyboardInterrupt) as stopped:
        error: BaseException = stopped
        if isinstance(stopped, Refused):
            error = _named(stopped, content.unit, done, block)
            done, under_way = done + stopped.lines_done, 0
        _say_how_far(name, content, done, under_way)
        raise error from None
    return done


def _blocks(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Regroup the chunks into blocks of whole lines, about 1 MiB each."""
    rest = b""
    for piece in pieces:
        block, end, behind = piece.rpartition(b"\n")
        if end:
            yield rest + block + end
            rest = behind
        else:
            rest += piece
            if len(rest) > LINE_BYTES_MAX:
                raise Unreadable("the next line is longer than the limit of 32 MiB")
    if rest:
        yield rest + b"\n"


def _named(refused: Refused, unit: str, count_before: int, block: bytes) -> Refused:
    """Rewrite an error's block-relative line number as a file position, or a snapshot's key."""

    def name(found: re.Match[str]) -> str:
        number = int(found[1])
        if unit != "key":
            return f"{unit} {count_before + number}"
        key = a2b_base64(json.loads(block.splitlines()[number - 1])["key"])
        return f"key {printable(key.decode('utf-8', 'surrogateescape'), 100)}"

    detail = re.sub(r"^line ([0-9]+)", name, refused.detail)
    if refused.code == "value_too_large":
        detail += "; start the nodes with a higher --max-value-bytes"
    return Refused(refused.code, detail, refused.status)


def _say_how_far(name: str, content: Content, done: int, under_way: int) -> None:
    how_far = f"{done} {content.unit}s are done"
    if under_way:
        how_far += f", and possibly some of the next {under_way}"
    if done or under_way:
        rest = f"skip the first {done}" if content.is_as_written else "import the whole file again"
        how_far += f"; to resume, {rest}"
    fail(f"import {name}", how_far, 1)


def export_lines(client: Client, plan: RunVerb) -> None:
    """Export to a file or to standard output. Raises ClientError or OSError."""
    name = plan.operands[0] if plan.operands else STANDARD
    os.umask(0o077)  # an export is as sensitive as a data directory
    with destination(name) as written:
        count = _export(client, plan, written)
    if not is_standard_output(name) and Path(name).is_file():
        print(f"{printable(name)}: {count} keys", flush=True)


def _export(client: Client, plan: RunVerb, written: BinaryIO) -> int:
    """Stream the export to ``output`` and return the number of lines."""
    accept = {"Accept": "application/x-ndjson", "X-Consistency": plan.consistency}
    path = "/kv" if plan.revision is None else f"/kv?revision={plan.revision}"
    count = 0
    with (
        open_download(client, Request("GET", path, headers=accept)) as download,
        Progress("exporting") as progress,
    ):
        while piece := download.read(1 << 16):
            written.write(piece)
            count += piece.count(b"\n")
            progress.add(len(piece))
    written.flush()
    return count

"""``snapshot save``, ``info`` and ``restore`` for one file.

:mod:`anchor.backup.file_format` verifies a backup, and :mod:`anchor.backup.restore` restores it.
``etcd_snapshot.py`` handles etcd snapshots.
"""

from __future__ import annotations

import io
import json
import uuid
from typing import TYPE_CHECKING, BinaryIO

from anchor.backup.file_format import MAGIC, BackupReader
from anchor.backup.restore import InitialMember, restore
from anchor.cli.archive import etcd_snapshot
from anchor.cli.errors import print_note
from anchor.cli.output import table
from anchor.cli.progress import Progress
from anchor.cli.streams import file_size, is_standard_output, open_output
from anchor.client.connections import Request
from anchor.client.download import open_download
from anchor.etcd.snapshot.bbolt import HEAD_BYTES, is_bbolt
from anchor.system.text import counted, printable
from anchor.system.units import format_size

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from anchor.client import Client
    from anchor.client.sync_io import Download
    from anchor.settings import Settings


def save(client: Client, file: Path | str, consistency: str) -> None:
    """Download a backup. The file appears only if the backup is complete and valid."""
    request = Request("GET", "/snapshot", headers={"X-Consistency": consistency})
    with open_output(str(file)) as output, open_download(client, request) as download:
        backup = _receive(download, output)
    header = backup.header
    # Keep the summary out of a backup that is written to standard output.
    report = print_note if is_standard_output(str(file)) else print
    report(
        f"{printable(str(file))}: all data as of entry {header.last_included_index} of cluster "
        f"{header.cluster_id}, {counted(backup.record_count, 'record')}, "
        f"{format_size(backup.bytes_read)}"
    )


def _receive(download: Download, output: BinaryIO) -> BackupReader:
    """Verify the backup while writing it to ``output``."""
    with Progress("saving") as progress:

        def read(size: int) -> bytes:
            chunk = download.read(size)
            output.write(chunk)
            progress.add(len(chunk))
            return chunk

        backup = BackupReader(read, download.endpoint)
        backup.verify()
    return backup


def describe_or_restore(
    stream: BinaryIO,
    file: Path | str,
    settings: Settings | None,
    *,
    as_json: bool,
    needs_hash: bool,
) -> None:
    """Restore a backup or an etcd snapshot for a node's ``settings``, or else describe it."""
    head = stream.read(HEAD_BYTES)
    is_etcd = not head.startswith(MAGIC) and is_bbolt(head)
    start = io.BytesIO(head)
    embedded = (
        etcd_snapshot.open_embedded_backup(stream, needs_hash=needs_hash) if is_etcd else None
    )
    is_etcd = is_etcd and embedded is None
    read = embedded or (lambda size: start.read(size) or stream.read(size))
    if settings is None:
        if is_etcd:
            etcd_snapshot.describe(stream, as_json=as_json, needs_hash=needs_hash)
        else:
            _describe(read, file_size(stream), file, as_json=as_json)
        return
    member = InitialMember(
        settings.node_id, settings.address, settings.http_address, uuid.uuid4().hex
    )
    if is_etcd:
        etcd_snapshot.restore(stream, file, settings, member, needs_hash=needs_hash)
    else:
        _restore(read, file_size(stream), file, settings, member)


def _describe(
    read: Callable[[int], bytes], size_bytes: int | None, file: Path | str, *, as_json: bool
) -> None:
    key_count = 0
    with Progress("checking", size_bytes) as progress:
        backup = BackupReader(_counting_reader(read, progress), file)
        for batch in backup.batches():
            key_count += sum(key[:1] == b"k" for key, _ in batch)
    header = backup.header
    members = [
        {
            "id": member.id,
            "address": member.address,
            "voter": member.id in header.configuration.voters,
        }
        for _, member in sorted(header.configuration.members.items())
    ]
    fields = {
        "cluster_id": header.cluster_id,
        "node_id": header.node_id,
        "created": header.created,
        "version": header.version,
        "last_included_index": header.last_included_index,
        "last_included_term": header.last_included_term,
        "digest": header.digest,
        "keys": key_count,
        "bytes": backup.bytes_read,
    }
    if as_json:
        print(json.dumps({**fields, "members": members}, indent=2), flush=True)
        return
    listed = ", ".join(f"{member['id']} at {member['address']}" for member in members)
    rows = [(name.upper().replace("_", " "), value) for name, value in fields.items()]
    print(table(("MEMBERS", listed), rows), end="", flush=True)


def _restore(
    read: Callable[[int], bytes],
    size_bytes: int | None,
    file: Path | str,
    settings: Settings,
    member: InitialMember,
) -> None:
    with Progress("restoring", size_bytes) as progress:
        backup = BackupReader(_counting_reader(read, progress), file)
        restore(backup, settings.directory, member)
    print(
        f"{printable(str(settings.directory))}: {member.node_id} is the only member of the new "
        f"cluster {member.cluster_id}, with all data as of entry "
        f"{backup.header.last_included_index}. {how_to_start(member, has_users=backup.has_users)}",
        flush=True,
    )
    if backup.has_users:
        print("The users and tokens were restored, even if revoked since; check 'token list'.")


def how_to_start(member: InitialMember, *, has_users: bool) -> str:
    """Return the advice that follows a restore."""
    warning = (
        "\nIf the nodes had --secure, pass it again: otherwise anyone can read and write the keys."
    )
    return (
        f"Start it with its usual flags, where others reach it at {member.address}, and any other "
        f"members with empty data directories.{warning if has_users else ''}"
    )


def _counting_reader(read: Callable[[int], bytes], progress: Progress) -> Callable[[int], bytes]:
    def read_and_count(size: int) -> bytes:
        chunk = read(size)
        progress.add(len(chunk))
        return chunk

    return read_and_count

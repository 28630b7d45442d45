"""``snapshot save``, ``info`` and ``restore`` for one file.

:mod:`anchor.backup.file_format` verifies a backup, and :mod:`anchor.backup.restore` restores it.
``etcd_snapshot.py`` handles etcd snapshots.
"""

from __future__ import annotations

import io
import json
import uuid
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from itertools import chain
from typing import TYPE_CHECKING, BinaryIO

from anchor.backup.file_format import MAGIC, BackupReader
from anchor.backup.locations import LocationError, age, open_location
from anchor.backup.locations.backups import parse_backup_name
from anchor.backup.locations.interface import CHUNK_BYTES
from anchor.backup.replay.access_choice import CHOSEN_FOR, changes_between, chosen_for
from anchor.backup.replay.archive import Archive
from anchor.backup.replay.catalog import list_catalogs
from anchor.backup.replay.downloads import RetryingLocation
from anchor.backup.replay.restore import read_sequel
from anchor.backup.restore import InitialMember, restore
from anchor.cli.archive import etcd_snapshot
from anchor.cli.archive.unpacking import GZIP_MAGIC, ZIP_MAGIC, unpacked
from anchor.cli.archive.users import check_nothing_returns, choose_records
from anchor.cli.terminal.errors import print_error, print_note
from anchor.cli.terminal.output import table
from anchor.cli.terminal.progress import Progress
from anchor.cli.terminal.streams import (
    SecretOutput,
    file_size,
    is_standard_output,
    open_input,
    open_output,
)
from anchor.client.download import open_download
from anchor.client.http.connections import Request
from anchor.conventions.text import counted, printable
from anchor.conventions.units import format_size
from anchor.etcd.snapshot.bbolt import HEAD_BYTES, is_bbolt
from anchor.security.tls_marker import requires_tls
from anchor.storage.errors import StorageError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from _typeshed import WriteableBuffer

    from anchor.backup.replay.access_choice import Records
    from anchor.backup.replay.restore import Sequel
    from anchor.client import Client
    from anchor.settings import Settings


def save(client: Client, file: Path | str, consistency: str) -> None:
    """Download a backup. The file appears only if the backup is complete and valid."""
    if is_standard_output(str(file)):
        SecretOutput(may_be_log=False).protect()
    request = Request("GET", "/snapshot", headers={"X-Consistency": consistency})
    with (
        open_output(str(file)) as output,
        open_download(client, request) as download,
        Progress("saving") as progress,
    ):

        def read_and_write(size: int) -> bytes:
            chunk = download.read(size)
            progress.add(output.write(chunk))
            return chunk

        backup = BackupReader(read_and_write, download.endpoint)
        key_count = _count_keys(backup)
    header = backup.header
    # Keep the summary out of a backup that is written to standard output.
    report = print_note if is_standard_output(str(file)) else print
    report(
        f"{printable(str(file))}: all data as of entry {header.last_included_index} of cluster "
        f"{header.cluster_id}, {counted(backup.record_count, 'record')}, "
        f"{format_size(backup.bytes_read)}"
    )
    if consistency == "stale":
        report(
            f"This stale backup has {counted(key_count, 'key')}. It lacks the writes that the node "
            "has not applied, which can be many after a crash."
        )


def _count_keys(backup: BackupReader) -> int:
    """Read and verify the rest of a backup."""
    return sum(key[:1] == b"k" for batch in backup.batches() for key, _ in batch)


def describe_or_restore(  # noqa: PLR0913 - the options of two subcommands
    stream: BinaryIO,
    file: Path | str,
    settings: Settings | None,
    *,
    as_json: bool,
    needs_hash: bool,
    sequel: Sequel | None,
    users: str | None,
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
    elif is_etcd:
        member = initial_member(settings)
        etcd_snapshot.restore(stream, file, settings, member, needs_hash=needs_hash)
    else:
        _restore(read, file_size(stream), file, settings, sequel, users)


def _describe(
    read: Callable[[int], bytes], size_bytes: int | None, file: Path | str, *, as_json: bool
) -> None:
    with Progress("checking", size_bytes) as progress:
        backup = BackupReader(_counting_reader(read, progress), file)
        key_count = _count_keys(backup)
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


def _restore(  # noqa: PLR0913, PLR0917 - the backup, the node and the options
    read: Callable[[int], bytes],
    size_bytes: int | None,
    file: Path | str,
    settings: Settings,
    sequel: Sequel | None,
    users: str | None,
) -> None:
    member, changes = initial_member(settings), {}
    if sequel is not None:
        member = replace(member, used_revision=sequel.used_revision)
        changes = _access_changes(sequel, users, member.cluster_id)
    with Progress("restoring", size_bytes) as progress:
        backup = BackupReader(_counting_reader(read, progress), file)
        if sequel is not None and sequel.requires_tls:
            backup.header = replace(backup.header, requires_tls=True)
        restore(backup, settings.directory, member, changes)
    print_restored(settings, member, f"as of entry {backup.header.last_included_index}")
    if changes:
        print("Tokens and certificates that the later backups show as revoked stay revoked.")
    if backup.has_users:
        print("Users, tokens and issuers that you have removed since may be back;")
        print("check 'token list', 'user list' and 'issuer list'.")


def _access_changes(sequel: Sequel, users: str | None, cluster_id: str) -> Records:
    """Return the changes to a backup's access records. Raises StorageError if it needs --users."""
    access = sequel.access
    if users is None:
        check_nothing_returns(sequel)
    records = choose_records(access, users or "old")
    if users and records:  # a later restore of the archive respects this choice
        latest = records if records == access.latest else None
        records = records | {CHOSEN_FOR: chosen_for(cluster_id, latest)}
    return changes_between(access.at_point, records)


def split_address(file: Path | str) -> tuple[Path | str, str]:
    """Return the location and the name of a file or of an object in S3."""
    if isinstance(file, str):
        address, _, name = file.rpartition("/")
        return address, name
    return file.parent, file.name


def read_sequel_beside(file: Path | str, identities: tuple[object, ...]) -> Sequel | None:
    """Read what followed a scheduled backup in its location. Return None for any other file."""
    if not isinstance(file, str) and parse_backup_name(file.name) is None:
        file = file.resolve()  # a link such as latest.backup
    address, name = split_address(file)
    if parse_backup_name(name) is None:
        return None
    try:
        location = open_location(address)
        catalogs = list_catalogs(
            RetryingLocation(location, print_error) if isinstance(file, str) else location
        )
        listed = [(own, each) for own in catalogs for each in own.backups if each.name == name]
        if not listed:
            return None
        archive = Archive(location, identities, catalogs=catalogs, on_wait=print_error)
        sequel = read_sequel(archive, *listed[0])
    except LocationError as error:
        raise StorageError(
            f"cannot read what was revoked after this backup: {error}; to restore it without the "
            "later revocations, copy it to another directory"
        ) from None
    for warning in archive.warnings:
        print_error(f"warning: {warning}")
    return sequel


def initial_member(settings: Settings) -> InitialMember:
    """Return the node as the only member of a cluster with a new ID."""
    cluster_id = uuid.uuid4().hex
    return InitialMember(settings.node_id, settings.address, settings.http_address, cluster_id)


def print_restored(settings: Settings, member: InitialMember, origin: str) -> None:
    """Print what a restore has created, and how to start it."""
    print(
        f"{printable(str(settings.directory))}: {member.node_id} is the only member of the new "
        f"cluster {member.cluster_id}, with all data {origin}. Start it with its usual flags, "
        f"where others reach it at {member.address}, and any other members with empty data "
        "directories.",
        flush=True,
    )
    if requires_tls(settings.directory):
        print(
            "The cluster used TLS, so this node starts only with --secure. To serve the data "
            "without TLS instead, pass --insecure.",
            flush=True,
        )


def _counting_reader(read: Callable[[int], bytes], progress: Progress) -> Callable[[int], bytes]:
    def read_and_count(size: int) -> bytes:
        chunk = read(size)
        progress.add(len(chunk))
        return chunk

    return read_and_count


MAX_LAYERS = 2  # encryption and compression, in either order


@contextmanager
def open_backup(file: Path | str, identities: tuple[object, ...]) -> Iterator[BinaryIO]:
    """Open a file, standard input or an ``s3://`` address, and decrypt and unpack it as needed.

    Only a plain or unpacked file is seekable. Raises StorageError or OSError, also while read.
    """
    with ExitStack() as resources:
        stream: BinaryIO
        if isinstance(file, str):
            address, name = split_address(file)
            location = RetryingLocation(open_location(address), print_error)
            stream = _stream_of(resources.enter_context(closing(location.read(name))))
        else:
            stream = resources.enter_context(open_input(str(file)))
        for _ in range(MAX_LAYERS):
            head, stream = _peek(stream)
            if head == age.MAGIC:
                stream = resources.enter_context(_decrypted(file, _chunks_of(stream), identities))
            elif head.startswith((GZIP_MAGIC, ZIP_MAGIC)):
                is_zip = head.startswith(ZIP_MAGIC)
                stream = resources.enter_context(unpacked(file, stream, is_zip=is_zip))
            else:
                break
        yield stream


def _peek(stream: BinaryIO) -> tuple[bytes, BinaryIO]:
    """Return the first bytes, and a stream that still has them."""
    head = stream.read(len(age.MAGIC))
    if stream.seekable():
        stream.seek(-len(head), io.SEEK_CUR)
        return head, stream
    return head, _stream_of(chain([head], _chunks_of(stream)))


def _chunks_of(stream: BinaryIO) -> Iterator[bytes]:
    return iter(lambda: stream.read(CHUNK_BYTES), b"")


def _stream_of(chunks: Iterator[bytes]) -> BinaryIO:
    return io.BufferedReader(_ChunkReader(chunks))


@contextmanager
def _decrypted(
    file: Path | str, chunks: Iterator[bytes], identities: tuple[object, ...]
) -> Iterator[BinaryIO]:
    try:
        with closing(age.decrypt(chunks, identities)) as content:
            yield _stream_of(content)
    except age.DecryptionError as error:
        raise type(error)(f"{file}: {error}") from None


class _ChunkReader(io.RawIOBase):
    """Reads from chunks, none of which is empty."""

    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks = chunks
        self._current = io.BytesIO()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: WriteableBuffer) -> int:
        if count := self._current.readinto(buffer):
            return count
        self._current = io.BytesIO(next(self._chunks, b""))
        return self._current.readinto(buffer)

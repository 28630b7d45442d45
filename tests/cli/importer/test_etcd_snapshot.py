"""Importing real etcd snapshots, compared with the output of ``etcdctl get``."""

from __future__ import annotations

import fcntl
import io
import json
import os
import random
import struct
import subprocess
from base64 import b64decode
from pathlib import Path
from typing import NamedTuple

import pytest

from anchor.cli.importer.readers import ImportSource, read_source
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.snapshot import bbolt, reader
from anchor.formats.text import ImportFormatError
from tests.support.cli.import_samples import run_workload
from tests.support.cli.processes import run
from tests.support.client.fakes import FakeNode, json_reply, problem
from tests.support.etcd.servers import running_anchor, running_etcd
from tests.support.programs.debian import require_packages

pytestmark = pytest.mark.system

PAGE = 4096
DIGEST = 32
META = struct.Struct("<16xIIIIQQQQQQ")


class Saved(NamedTuple):
    """Snapshots of one etcd at several points, and the output of ``etcdctl get`` at each."""

    snapshots: list[bytes]
    gets: list[bytes]
    database: bytes
    """The member's database file after it stopped."""


@pytest.fixture(scope="module", params=["bookworm", "trixie"])
def saved(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Saved:
    """Run etcd 3.4 or 3.5 through every operation that affects its file."""
    programs = require_packages(request.param, "etcd-server", "etcd-client") / "usr" / "bin"
    directory = tmp_path_factory.mktemp("etcd")
    snapshots, gets = [], []
    with running_etcd(directory / "data", programs / "etcd") as etcd:

        def etcdctl(*arguments: str) -> bytes:
            command = [str(programs / "etcdctl"), "--endpoints", etcd.address, *arguments]
            variables = os.environ | {"ETCDCTL_API": "3"}
            return subprocess.run(command, env=variables, capture_output=True, check=True).stdout

        for step in range(5):
            if step == 1:
                for key in (b"a", b"b", b"a"):
                    etcd.call(pb.PutRequest(key=key, value=b"1"))
            elif step:
                run_workload(etcd, random.Random(step), keys=10**step)
            if step == 3:
                etcdctl("defrag")
            file = directory / str(step)
            etcdctl("snapshot", "save", str(file))
            snapshots.append(file.read_bytes())
            gets.append(etcdctl("get", "", "--prefix", "--write-out", "json"))
    return Saved(snapshots, gets, (directory / "data" / "member" / "snap" / "db").read_bytes())


def content(file: bytes) -> ImportSource:
    """Open the bytes as an import file."""
    return read_source(io.BytesIO(file), 1 << 20)


def keys_in(source: ImportSource) -> dict[bytes, bytes]:
    """Return the keys and values that would be imported."""
    lines = [json.loads(line) for line in b"".join(source.chunks).splitlines()]
    keys = {b64decode(line["key"]): b64decode(line["value"]) for line in lines}
    assert len(keys) == len(lines)
    return keys


def test_imported_keys_match_etcdctl_get(saved: Saved) -> None:
    for file, got in zip(saved.snapshots, saved.gets, strict=True):
        source, expected = content(file), content(got)
        assert keys_in(source) == keys_in(expected)
        assert source.findings.leased == expected.findings.leased
    assert keys_in(content(saved.database)) == keys_in(content(saved.gets[-1]))


def test_other_page_sizes_are_supported(saved: Saved) -> None:
    """The page size is that of the machine that ran etcd."""
    file, size = saved.snapshots[1][:-DIGEST], 16 * PAGE
    moved = bytearray()
    for at in range(0, len(file), PAGE):
        moved += file[at : at + PAGE].ljust(size, b"\0")
    for at in (0, size):
        fields = list(META.unpack_from(moved, at))
        fields[2] = size
        whole = META.pack(*fields)
        fields[-1] = bbolt.fnv_1a(whole[16:-8])
        moved[at : at + META.size] = META.pack(*fields)
    assert keys_in(content(bytes(moved))) == keys_in(content(saved.gets[1]))


def test_truncated_snapshot_is_rejected(saved: Saved) -> None:
    """The exception is a file that lacks exactly the checksum, like a member's database."""
    for file in saved.snapshots[1:3]:
        lengths = {*range(PAGE, len(file), PAGE + 9), *range(len(file) - 40, len(file))}
        for length in lengths - {len(file) - DIGEST}:
            with pytest.raises(ImportFormatError, match="truncated"):
                content(file[:length])


def test_corrupt_byte_fails_the_checksum(saved: Saved) -> None:
    file = bytearray(saved.snapshots[2])
    file[len(file) // 2] ^= 1
    with pytest.raises(ImportFormatError, match="checksum mismatch"):
        content(bytes(file))


@pytest.mark.parametrize("saved", ["trixie"], indirect=True)
def test_corruption_without_a_checksum_raises_only_format_errors(saved: Saved) -> None:
    small, large = (bytearray(file[:-DIGEST]) for file in saved.snapshots[1:3])
    rng = random.Random(1)
    heads = [page + rng.randrange(400) for page in range(0, len(large), PAGE)]
    corruptions = [(small, at) for at, byte in enumerate(small) if byte or at % 64 == 0]
    actual = 0
    for file, at in corruptions + [(large, at) for at in rng.sample(heads, 8)]:
        original = file[at]
        for corrupted in (original ^ 1, 0xFF - original):
            file[at] = corrupted
            try:
                keys_in(content(bytes(file)))
            except ImportFormatError:
                actual += 1
        file[at] = original
    assert actual


@pytest.mark.parametrize(
    ("limit", "message"),
    [
        ("MAX_KEY_BYTES", r"the key .+ has . bytes, over the limit of 4; delete it in etcd"),
        ("MAX_VALUE_BYTES_LIMIT", r"the key .+ has a value of [0-9]+ bytes, over the limit of 4"),
    ],
)
def test_oversized_key_or_value_is_reported_before_importing(
    saved: Saved, monkeypatch: pytest.MonkeyPatch, limit: str, message: str
) -> None:
    monkeypatch.setattr(reader, limit, 4)
    with pytest.raises(ImportFormatError, match=message):
        content(saved.snapshots[2])


def test_rejected_key_is_reported_by_name(saved: Saved, tmp_path: Path) -> None:
    file = tmp_path / "saved.db"
    file.write_bytes(saved.snapshots[1])
    fields = {"position": "line 2", "line": 2, "reason": "a value may have at most 0 bytes"}
    rejected = problem(413, "value_too_large", detail=f"line 2: {fields['reason']}", **fields)
    with FakeNode(rejected) as node:
        result = run("import", str(file), "--endpoints", node.endpoint)
    assert result.returncode == 1
    message = (
        b"value_too_large: key b: a value may have at most 0 bytes; start the nodes with a higher "
    )
    assert message + b"--max-value-bytes\n" in result.stderr


def test_snapshot_is_imported_from_a_pipe(saved: Saved) -> None:
    with FakeNode(json_reply({"lines_done": 2, "deleted": 0})) as node:
        result = run(
            "import", "-", "--allow-plain", "--endpoints", node.endpoint, stdin=saved.snapshots[1]
        )
    assert (result.returncode, result.stdout) == (0, b"2 keys are done\n")


def test_database_locked_by_a_running_etcd_is_rejected(saved: Saved, tmp_path: Path) -> None:
    file = tmp_path / "db"
    file.write_bytes(saved.database)
    with file.open("rb") as opened:
        fcntl.flock(opened, fcntl.LOCK_EX)
        result = run("import", str(file))
    assert result.returncode == 1
    assert result.stderr.startswith(b"anchor: import: %b: etcd is using this file; stop " % file)


@pytest.mark.parametrize("saved", ["trixie"], indirect=True)
def test_import_writes_all_keys_and_reports_dropped_leases(saved: Saved, tmp_path: Path) -> None:
    file = tmp_path / "saved.db"
    file.write_bytes(saved.snapshots[-1])
    expected = content(saved.gets[-1])
    keys = keys_in(expected)
    with running_anchor(tmp_path / "nodes") as (node,):
        result = run("import", str(file), "--endpoints", node.address)
        everything = pb.RangeRequest(key=b"\0", range_end=b"\0")
        actual = node.call(everything).kvs  # type: ignore[attr-defined]
    assert {each.key: each.value for each in actual} == keys
    assert result.stdout.decode() == (
        f"{len(keys)} keys are done; {expected.findings.leased} of them had leases "
        "and were imported without a TTL\n"
    )
    warning = result.stderr.decode()
    assert warning.startswith(
        "anchor: warning: import keeps neither etcd's revisions nor its leases"
    )
    assert "snapshot restore" in warning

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
from typing import TYPE_CHECKING, NamedTuple

import pytest

from anchor.cli.importers import ImportFormatError, ImportSource, bbolt, etcd_snapshot, read_source
from anchor.etcd import etcd_pb2 as pb
from tests.cli.processes import run
from tests.client.fakes import FakeNode, problem
from tests.debian import require_packages
from tests.etcd.real import running_anchor, running_etcd

if TYPE_CHECKING:
    from pathlib import Path

    from tests.etcd.real import Stubs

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

        for moment in range(5):
            if moment == 1:
                for key in (b"a", b"b", b"a"):
                    etcd.ask(pb.PutRequest(key=key, value=b"1"))
            elif moment:
                _live(etcd, random.Random(moment), keys=10**moment)
            if moment == 3:
                etcdctl("defrag")
            file = directory / str(moment)
            etcdctl("snapshot", "save", str(file))
            snapshots.append(file.read_bytes())
            gets.append(etcdctl("get", "", "--prefix", "--write-out", "json"))
    return Saved(snapshots, gets, (directory / "data" / "member" / "snap" / "db").read_bytes())


def _live(etcd: Stubs, chance: random.Random, keys: int) -> None:
    """Write, overwrite, delete and compact keys."""
    lease = etcd.ask(pb.LeaseGrantRequest(TTL=1000)).ID  # type: ignore[attr-defined]
    for _ in range(10):
        puts = [
            pb.PutRequest(
                key=b"%c/%d" % (number % 256, number),
                value=chance.randbytes(chance.choice([0, 10, 100, 6000])),
                lease=chance.choice([0, lease]),
            )
            for number in {chance.randrange(keys) for _ in range(100)}
        ]
        etcd.ask(pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in puts]))
        etcd.ask(pb.DeleteRangeRequest(key=chance.choice(puts).key))
    etcd.ask(pb.PutRequest(key=b"large", value=chance.randbytes(1 << 20)))
    revision = etcd.ask(pb.DeleteRangeRequest(key=b"\x05", range_end=b"\x07")).header.revision  # type: ignore[attr-defined]
    etcd.ask(pb.CompactionRequest(revision=revision - chance.randrange(10), physical=True))


def content(file: bytes) -> ImportSource:
    """Open the bytes as an import file."""
    return read_source(io.BytesIO(file), 1 << 20)


def keys_in(taken: ImportSource) -> dict[bytes, bytes]:
    """Return the keys and values that would be imported."""
    lines = [json.loads(line) for line in b"".join(taken.chunks).splitlines()]
    keys = {b64decode(line["key"]): b64decode(line["value"]) for line in lines}
    assert len(keys) == len(lines)
    return keys


def test_the_keys_are_those_that_etcdctl_gets(saved: Saved) -> None:
    for file, got in zip(saved.snapshots, saved.gets, strict=True):
        taken, expected = content(file), content(got)
        assert keys_in(taken) == keys_in(expected)
        assert taken.leased == expected.leased
    assert keys_in(content(saved.database)) == keys_in(content(saved.gets[-1]))


def test_pages_may_have_another_size(saved: Saved) -> None:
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


def test_a_file_that_was_cut_off_is_never_taken(saved: Saved) -> None:
    """The exception is a file that lacks exactly the checksum, like a member's database."""
    for file in saved.snapshots[1:3]:
        lengths = {*range(PAGE, len(file), PAGE + 9), *range(len(file) - 40, len(file))}
        for length in lengths - {len(file) - DIGEST}:
            with pytest.raises(ImportFormatError, match="truncated"):
                content(file[:length])


def test_a_wrong_byte_is_found_by_the_checksum(saved: Saved) -> None:
    file = bytearray(saved.snapshots[2])
    file[len(file) // 2] ^= 1
    with pytest.raises(ImportFormatError, match="checksum mismatch"):
        content(bytes(file))


@pytest.mark.parametrize("saved", ["trixie"], indirect=True)
def test_damage_without_a_checksum_never_does_more_than_to_end_it(saved: Saved) -> None:
    small, large = (bytearray(file[:-DIGEST]) for file in saved.snapshots[1:3])
    chance = random.Random(1)
    heads = [page + chance.randrange(400) for page in range(0, len(large), PAGE)]
    damages = [(small, at) for at, byte in enumerate(small) if byte or at % 64 == 0]
    found = 0
    for file, at in damages + [(large, at) for at in chance.sample(heads, 8)]:
        right = file[at]
        for wrong in (right ^ 1, 0xFF - right):
            file[at] = wrong
            try:
                keys_in(content(bytes(file)))
            except ImportFormatError:
                found += 1
        file[at] = right
    assert found


@pytest.mark.parametrize(
    ("limit", "said"),
    [
        ("MAX_KEY_BYTES", r"the key \S+ has . bytes, over the limit of 4; delete it in etcd"),
        ("MAX_VALUE_BYTES_LIMIT", r"the key \S+ has a value of [0-9]+ bytes, over the limit of 4"),
    ],
)
def test_what_is_too_large_for_any_node_is_named_before_anything_is_written(
    saved: Saved, monkeypatch: pytest.MonkeyPatch, limit: str, said: str
) -> None:
    monkeypatch.setattr(etcd_snapshot, limit, 4)
    with pytest.raises(ImportFormatError, match=said):
        content(saved.snapshots[2])


def test_a_key_that_a_node_refuses_is_named(saved: Saved, tmp_path: Path) -> None:
    file = tmp_path / "saved.db"
    file.write_bytes(saved.snapshots[1])
    refused = problem(413, "value_too_large", detail="line 2: a value may have at most 0 bytes")
    with FakeNode(refused) as node:
        done = run("import", str(file), "--endpoints", node.endpoint)
    assert done.returncode == 1
    said = (
        b"value_too_large: key b: a value may have at most 0 bytes; start the nodes with a higher "
    )
    assert said + b"--max-value-bytes\n" in done.stderr


def test_a_snapshot_from_a_pipe_says_what_helps(saved: Saved) -> None:
    done = run("import", "-", stdin=saved.snapshots[1])
    assert done.returncode == 1
    assert done.stderr.startswith(b"anchor: import: cannot read an etcd snapshot from a pipe;")


def test_the_file_of_a_running_member_is_refused(saved: Saved, tmp_path: Path) -> None:
    file = tmp_path / "db"
    file.write_bytes(saved.database)
    with file.open("rb") as opened:
        fcntl.flock(opened, fcntl.LOCK_EX)
        done = run("import", str(file))
    assert done.returncode == 1
    assert done.stderr.startswith(b"anchor: import: etcd is using this file; stop etcd, or ")


@pytest.mark.parametrize("saved", ["trixie"], indirect=True)
def test_a_node_has_all_keys_after_an_import(saved: Saved, tmp_path: Path) -> None:
    file = tmp_path / "saved.db"
    file.write_bytes(saved.snapshots[-1])
    expected = content(saved.gets[-1])
    keys = keys_in(expected)
    with running_anchor(tmp_path / "nodes") as (node,):
        done = run("import", str(file), "--endpoints", node.address)
        everything = pb.RangeRequest(key=b"\0", range_end=b"\0")
        found = node.ask(everything).kvs  # type: ignore[attr-defined]
    assert {each.key: each.value for each in found} == keys
    assert done.stdout.decode() == (
        f"{len(keys)} keys are done; {expected.leased.count} of them had leases "
        "and were imported without a TTL\n"
    )

"""Builds etcd snapshots that etcd itself would rarely write, and restores them in this process."""

from __future__ import annotations

import hashlib
import struct
from contextlib import closing

from anchor.backup.restore import InitialMember
from anchor.cli.archive import etcd_snapshot
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.snapshot.bbolt import fnv_1a
from anchor.fsm import KEY_PREFIX, Expiry, StateMachine, decode_value
from anchor.settings import Settings
from anchor.storage import DataDirectory
from tests.support.fsm.stores import DictStore

PAGE = 1024
MEMBER = InitialMember("new1", "127.0.0.1:7001", "127.0.0.1:8001", "cluster2")


def revision_key(revision):
    return struct.pack(">QcQ", revision, b"_", 0)


def put(revision, key, value=b"v", **fields):
    fields = {"create_revision": revision, "mod_revision": revision, "version": 1} | fields
    return revision_key(revision), pb.KeyValue(key=key, value=value, **fields).SerializeToString()


def delete(revision, key):
    return revision_key(revision) + b"t", pb.KeyValue(key=key).SerializeToString()


def snapshot(changes=(), *, leases=(), users=(), roles=(), compacted=0, has_auth=False):
    """Return a snapshot with one leaf page, of any size, for each bucket."""
    buckets = {
        **({b"auth": [(b"authEnabled", b"\1")]} if has_auth else {}),
        b"authRoles": [(each.name, each.SerializeToString()) for each in roles],
        b"authUsers": [(each.name, each.SerializeToString()) for each in users],
        b"key": changes,
        b"lease": [(struct.pack(">q", each.id), each.SerializeToString()) for each in leases],
        b"meta": [(b"scheduledCompactRev", revision_key(compacted))] if compacted else [],
    }
    leaves, roots = b"", []
    for name, elements in buckets.items():
        number = 3 + len(leaves) // PAGE
        roots.append((name, struct.pack("<QQ", number, 0)))
        leaves += _leaf(number, sorted(elements))
    pages = 3 + len(leaves) // PAGE
    database = _meta(0, pages) + _meta(1, pages) + _leaf(2, roots, is_bucket=1) + leaves
    return database + hashlib.sha256(database).digest()


def _meta(number, pages):
    meta = struct.pack("<IIIIQQQQQ", 0xED0CDAED, 2, PAGE, 0, 2, 0, 2**64 - 1, pages, 5 + number)
    header = struct.pack("<QHHI", number, 4, 0, 0)
    return (header + meta + struct.pack("<Q", fnv_1a(meta))).ljust(PAGE, b"\0")


def _leaf(number, elements, is_bucket=0):
    heads, content = b"", b""
    for position, (key, value) in enumerate(elements):
        distance = 16 * (len(elements) - position) + len(content)
        heads += struct.pack("<IIII", is_bucket, distance, len(key), len(value))
        content += key + value
    overflow = (15 + len(heads) + len(content)) // PAGE
    header = struct.pack("<QHHI", number, 2, len(elements), overflow)
    return (header + heads + content).ljust((1 + overflow) * PAGE, b"\0")


def restored_state(file, directory, *, skip_hash_check=False, **options):
    """Restore a file, and return a state machine on a copy of the resulting records."""
    settings = Settings(node_id=MEMBER.node_id, port=7001, directory=directory, **options)
    with file.open("rb") as stream:
        etcd_snapshot.restore(stream, file, settings, MEMBER, needs_hash=not skip_hash_check)
    with closing(DataDirectory.open(directory, MEMBER.node_id)) as opened:
        return StateMachine(DictStore(dict(opened.state.iterate(b""))))


def keys_of(machine):
    keys = []
    for stored_key, record in machine._store.iterate(KEY_PREFIX):
        each = decode_value(record)
        keys.append(
            pb.KeyValue(
                key=stored_key[1:],
                value=each.value,
                version=each.version,
                create_revision=each.create_revision,
                mod_revision=each.mod_revision,
                lease=each.expiry.lease if each.expiry else 0,
            )
        )
    return keys


def ttls_of(machine):
    return {Expiry(session=each.id).lease: each.ttl_ms // 1000 for each in machine.sessions()}

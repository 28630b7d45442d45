"""The same keys in each import format, and a workload for etcd's snapshots."""

from __future__ import annotations

import io
import json
from base64 import b64decode, b64encode
from typing import TYPE_CHECKING, Any

from anchor.cli.importer.readers import read_source
from anchor.etcd import etcd_pb2 as pb

if TYPE_CHECKING:
    import random

    from tests.support.etcd.servers import Stubs

TEXTS = {"app/a": "1", "app/ä": "zwei\n", "empty": ""}


def run_workload(etcd: Stubs, rng: random.Random, keys: int) -> None:
    """Write, overwrite, delete and compact keys."""
    lease = etcd.call(pb.LeaseGrantRequest(TTL=1000)).ID  # type: ignore[attr-defined]
    for _ in range(10):
        puts = [
            pb.PutRequest(
                key=b"%c/%d" % (number % 256, number),
                value=rng.randbytes(rng.choice([0, 10, 100, 6000])),
                lease=rng.choice([0, lease]),
            )
            for number in {rng.randrange(keys) for _ in range(100)}
        ]
        etcd.call(pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in puts]))
        etcd.call(pb.DeleteRangeRequest(key=rng.choice(puts).key))
    etcd.call(pb.PutRequest(key=b"large", value=rng.randbytes(1 << 20)))
    revision = etcd.call(pb.DeleteRangeRequest(key=b"\x05", range_end=b"\x07")).header.revision  # type: ignore[attr-defined]
    etcd.call(pb.CompactionRequest(revision=revision - rng.randrange(10), physical=True))


def parse_lines(lines: bytes) -> dict[str, str]:
    """Parse JSON lines as a node does."""
    return {
        _text(line["key"], line.get("key_encoding")): _text(line["value"], line.get("encoding"))
        for line in map(json.loads, filter(None, lines.splitlines()))
    }


def _text(text: str, encoding: str | None) -> str:
    return b64decode(text).decode() if encoding == "base64" else text


def in_base64(text: str) -> str:
    """Encode text as Consul and etcd do."""
    return b64encode(text.encode()).decode()


ENTRIES = [{"key": key, "value": value} for key, value in TEXTS.items()]
CONSUL = [{"key": k, "flags": 0, "value": in_base64(v)} for k, v in TEXTS.items()]
CONSUL_HTTP = [
    {"LockIndex": 0, "Key": k, "Flags": 0, "Value": in_base64(v) or None, "ModifyIndex": 7}
    for k, v in TEXTS.items()
]
ETCD = {
    "header": {"cluster_id": 1, "revision": 9},
    "kvs": [
        {"key": in_base64(k), "mod_revision": 5, **({"value": in_base64(v)} if v else {})}
        for k, v in TEXTS.items()
    ],
    "count": len(TEXTS),
}
FILES = {
    "an array": json.dumps(ENTRIES),
    "an indented array": json.dumps(ENTRIES, indent=2),
    "indented objects": "\n".join(json.dumps(each, indent=2) for each in ENTRIES),
    "Consul": json.dumps(CONSUL, indent="\t"),
    "Consul over HTTP": json.dumps(CONSUL_HTTP),
    "etcd": json.dumps(ETCD),
    "indented etcd": json.dumps(ETCD, indent=2),
    "etcd with sorted fields": json.dumps(ETCD, indent=2, sort_keys=True),
    "etcd with another first field": json.dumps({"note": "", **ETCD}),
    "etcd in an array": json.dumps([ETCD]),
    "the keys of etcd": json.dumps(ETCD["kvs"]),
    "the keys of etcd as lines": "\n".join(map(json.dumps, ETCD["kvs"])),
    "Consul as lines": "\n".join(map(json.dumps, CONSUL)),
    "Consul over HTTP as lines": "\n".join(map(json.dumps, CONSUL_HTTP)),
    "etcd v2": json.dumps(
        {"action": "get", "node": {"dir": True, "nodes": [{"dir": True, "nodes": ENTRIES}]}}
    ),
}


def keys_of(name: str, content: str | bytes, **options: Any) -> dict[str, str]:
    """Return the keys and values that a file gives."""
    content = content.encode() if isinstance(content, str) else content
    return parse_lines(b"".join(read_source(io.BytesIO(content), 1 << 20, name, **options).chunks))

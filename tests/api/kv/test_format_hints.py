"""The error for an import that is not NDJSON names the format and how to convert it."""

from __future__ import annotations

import json
import shutil
import subprocess

import pytest
from falcon.testing import TestClient

from anchor.api.app import create_app
from tests.support.api.stores import NodeStore
from tests.support.api.users import as_plain_node

pytestmark = pytest.mark.usefixtures("shared_node")

GOOD = '{"key": "a", "value": "ä"}\n'


def import_body(store: NodeStore, body: bytes) -> tuple[int, str]:
    """Import a body and return the status and the error detail."""
    headers = {"Content-Type": "application/x-ndjson"}
    response = TestClient(create_app(as_plain_node(store))).simulate_post(
        "/kv", body=body, headers=headers
    )
    return response.status_code, response.json.get("detail", "")


@pytest.mark.parametrize(
    "body",
    [
        GOOD.encode("utf-8-sig"),
        GOOD.replace("\n", "\r\n").encode(),
        GOOD.encode("utf-8-sig") + b"\r\n\r\n" + GOOD.strip().encode(),
        2 * GOOD.replace("\n", "\r\n").encode("utf-8-sig"),
    ],
)
def test_boms_and_windows_line_endings_are_accepted(store: NodeStore, body: bytes) -> None:
    """Also a BOM in the middle of concatenated files, and a missing final newline."""
    assert import_body(store, body)[0] == 200


@pytest.mark.parametrize(
    ("body", "hint"),
    [
        (GOOD.encode("utf-16"), "it is UTF-16, as Windows writes it; save the file as UTF-8"),
        (GOOD.encode("utf-16-le"), "it is UTF-16, as Windows writes it; save the file as UTF-8"),
        (GOOD.encode("utf-16-be"), "it is UTF-16, as Windows writes it; save the file as UTF-8"),
        (b"\x7fELF\2\1\1\0\0\0\0\0\0\0", "it is not text; `anchor.pyz import --help` lists"),
        (b"etcdctl-check-datascale\xd3\0\x17\x80", "it is not text; `anchor.pyz import --help`"),
        (GOOD.encode("cp1252"), "it is not UTF-8; save the file as UTF-8"),
        (b'[{"key": "a", "value": "1"}]', "it is a JSON array; "),
        (b'[\n{"key": "a", "value": "1"}\n]', "it is a JSON array; "),
        (b'{\n  "key": "a",\n  "value": "1"\n}', "it spans several lines; "),
        (b"export A=1\nB=2", "it looks like a .env file; "),
        (b"A = 1", "it looks like a .env file; "),
        (b"key,value\na,1", "it looks like a table; "),
        (b"key;value\na;1", "it looks like a table; "),
        (b"Key , Value\na , 1", "it looks like a table; "),
        (b'{"key": "a", "value": "1",}', "there is a trailing comma"),
        (b'{"key": "a", "value": "1"},', "there is a trailing comma"),
        (b"```json", "JSON has neither comments nor fences; leave that line out"),
        (b"# keys", "JSON has neither comments nor fences; leave that line out"),
        (b'{"key": "a"}', 'there is no "value"'),
        (b'{"key": "a", "value": 1}', '"value" is a number, and has to be text: jq'),
        (b'{"key": "a", "value": null}', '"value" is null, and has to be text; an empty one is'),
        (b'{"key": "a", "value": {"b": 1}}', '"value" is an object or a list, and has to be text'),
        (b'{"key": "a", "value": "1", "lease": "5"}', 'there is no field "lease"'),
        (b'{"key": "a", "flags": 0, "value": "MQ=="}', "it is an export of Consul; "),
        (b'{"header": {}, "kvs": [], "count": 0}', "it is what etcdctl prints; "),
        (b'"ClusterID" : 7\n"Key" : "a"\n"Value" : "1"', "it looks like etcdctl's fields; "),
        (b'{"app/a": "1", "app/b": 2}', "it is an object of many keys; "),
        (
            b'{"key": "a", "value": "1"}\r{"key": "b"}\r',
            "it has old Mac (CR) line endings; save it",
        ),
        (b"key,value\ra,1\r", "it has old Mac (CR) line endings; save it"),
        (b'{"key": "a", "value": "1"}{"key": "b"}', "it has several objects; curl keeps "),
        ("{\u201ckey\u201d: \u201ca\u201d}".encode(), "JSON is written with plain double quotes"),
        (b"{'key': 'a', 'value': '1'}", "JSON is written with plain double quotes"),
        ('{"key":\u00a0"a", "value": "1"}'.encode(), "there is a no-break space; "),
        (b"\x1f\x8b\x08\0\0", "it is compressed; "),
        (b"PK\x03\x04\x14\0\0", "it is a workbook or another zip file; "),
        (b"\x89anchor\n\0\1", "it is a backup; "),
        (b"app/a\n1\n", 'a line is written {"key": "a", "value": "1"}'),
    ],
)
def test_invalid_input_gets_a_hint(store: NodeStore, body: bytes, hint: str) -> None:
    status, detail = import_body(store, body)
    assert status == 400
    assert detail.startswith("line 1: it is not ")
    assert f"; {hint}" in detail


@pytest.mark.system
@pytest.mark.skipif(not shutil.which("jq"), reason="needs jq")
@pytest.mark.parametrize(
    "body",
    [
        b'[{"key": "a", "value": "1"}]',
        b'{\n  "key": "a",\n  "value": "1"\n}',
        b'{"key": "a", "value": 1}',
        b'{"a": "1"}',
    ],
)
def test_the_suggested_jq_command_produces_valid_input(store: NodeStore, body: bytes) -> None:
    _, detail = import_body(store, body)
    command = "jq" + detail.partition(": jq")[2].partition(" (")[0]
    converted = subprocess.run(["sh", "-c", command], input=body, capture_output=True, check=True)
    assert json.loads(converted.stdout) == {"key": "a", "value": "1"}
    assert import_body(store, converted.stdout)[0] == 200

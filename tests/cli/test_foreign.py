"""Detection and conversion of the file formats that ``import`` accepts."""

from __future__ import annotations

import contextlib
import io
import json
import re
from base64 import b64decode, b64encode

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.cli.importers import ImportFormatError, csv_env, json_exports, read_source
from tests.cli.processes import run
from tests.client.fakes import FakeNode, json_reply

TEXTS = {"app/a": "1", "app/ä": "zwei\n", "empty": ""}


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
}


def meant(lines: bytes) -> dict[str, str]:
    """Parse JSON lines as a node does."""
    return {
        _text(line["key"], line.get("key_encoding")): _text(line["value"], line.get("encoding"))
        for line in map(json.loads, filter(None, lines.splitlines()))
    }


def _text(text: str, encoding: str | None) -> str:
    return b64decode(text).decode() if encoding == "base64" else text


def made_of(content: bytes, size: int = 1 << 20) -> bytes:
    """Return the JSON lines that a file is converted to."""
    return b"".join(read_source(io.BytesIO(content), size).chunks)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("file", FILES)
def test_what_is_beyond_doubt_becomes_lines(file: str, encoding: str) -> None:
    for text in (FILES[file], FILES[file].replace("\n", "\r\n")):
        for size in (1 << 20, 50):
            assert meant(made_of(text.encode(encoding), size)) == TEXTS


def test_several_documents_in_a_file_all_count() -> None:
    other = json.dumps([{"key": "b", "value": "2"}])
    for encoding in ("utf-8", "utf-8-sig"):
        both = FILES["etcd"].encode(encoding) + other.encode(encoding)
        assert meant(made_of(both)) == {**TEXTS, "b": "2"}
    assert meant(made_of(b"".join(json.dumps(each).encode() for each in ENTRIES))) == TEXTS
    variables = "A=1\n".encode("utf-8-sig") + "B=2\n".encode("utf-8-sig")
    assert meant(made_of(variables)) == {"A": "1", "B": "2"}


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-16"])
@pytest.mark.parametrize("file", FILES)
def test_utf_16_passes_as_it_is(file: str, encoding: str) -> None:
    """The node rejects it with a hint, even without a byte order mark."""
    content = FILES[file].encode(encoding)
    assert made_of(content) == content


@pytest.mark.parametrize("kvs", [{}, {"kvs": []}, {"kvs": None}, {"count": 0}])
def test_an_export_of_nothing_is_no_lines(kvs: dict[str, object]) -> None:
    assert made_of(json.dumps({"header": {"revision": 9}, **kvs}).encode()) == b""
    assert made_of(b"[]") == b""


@given(
    st.binary(max_size=200)
    | st.text('{}[]",: \nkeyvalue01=', max_size=60).map(str.encode)
    | st.sampled_from([b"a=1\nb=2\n", b"key,value\n", b'[{"a": 1}]', b'[1, {"key": "a"}]', b"{"])
)
def test_anything_else_passes_as_it_is(content: bytes) -> None:
    taken = read_source(io.BytesIO(content), 64)
    if taken.is_verbatim:
        assert b"".join(taken.chunks) == content
        return
    with contextlib.suppress(ImportFormatError):
        for piece in taken.chunks:
            assert piece[-1:] in {b"", b"\n"}


@pytest.mark.parametrize(
    ("content", "count", "said"),
    [
        (b'[\n {"key": "a"},\n {"key": "b",}\n]', 1, "line 3, character 14: invalid JSON: "),
        (b'[{"key": "a"}, {"key": "b"}', 2, "line 1, character 28: unexpected end of file"),
        (b'[{"key": "a"} {"key": "b"}]', 1, "line 1, character 15: expected , or ]"),
        (b'{\n"key": "a"}\n{\n"key": ', 1, "line 4, character 8: invalid JSON: "),
        (b'[{"key": "a"}, {"key": "\xe4"}]', 1, "save the file as UTF-8"),
    ],
)
def test_what_cannot_be_read_is_named_by_its_place_behind_all_before_it(
    content: bytes, count: int, said: str
) -> None:
    for size in (1 << 20, 64):
        pieces = read_source(io.BytesIO(content), size).chunks
        read: list[bytes] = []
        with pytest.raises(ImportFormatError, match=re.escape(said)):
            read.extend(pieces)
        assert b"".join(read).count(b"\n") == count


class Endless(io.RawIOBase):
    """An infinite file: a prefix, then a repeated pattern."""

    def __init__(self, beginning: bytes, again: bytes) -> None:
        self._next = beginning
        self._again = again
        self.bytes_read = 0

    def read(self, size: int = -1) -> bytes:
        """Return exactly ``size`` bytes."""
        assert size >= 0, "it would not end"
        self._next += self._again * (size // len(self._again) + 1)
        given, self._next = self._next[:size], self._next[size:]
        self.bytes_read += size
        return given


LINE = b'{"key": "a", "value": "1"}\n'


@pytest.mark.parametrize(
    ("beginning", "again"),
    [
        (b"", LINE),
        (b'{"key": "a", "value": 1,}\n', LINE),  # one mistake
        (b'{"key": "kvs", "value": "1"}\n', LINE),
        (b"[", LINE.replace(b"\n", b",\n")),
        (b"", LINE.replace(b", ", b",\n")),
        (b'{"header": {}, "kvs": [', b'{"key": "YQ=="},'),
        (b"", b"A=1\n"),
        (b"key,value\n", b"a,1\n"),
    ],
)
def test_no_file_is_read_whole(beginning: bytes, again: bytes) -> None:
    file = Endless(beginning, again)
    pieces = read_source(file, 1000).chunks  # type: ignore[arg-type]
    assert sum(len(next(pieces)) for _ in range(10)) >= 5000
    assert file.bytes_read <= 30_000


@pytest.mark.parametrize(("beginning", "again"), [(b"[", b'{"key": "'), (b"A=1\n", b"#")])
def test_what_does_not_end_is_given_up(
    beginning: bytes, again: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(json_exports, "MAX_ELEMENT_CHARACTERS", 10_000)
    monkeypatch.setattr(csv_env, "MAX_LINE_BYTES", 10_000)
    file = Endless(beginning, again)
    with pytest.raises(ImportFormatError):
        list(read_source(file, 1000).chunks)  # type: ignore[arg-type]
    assert file.bytes_read < 50_000


VARIABLES = rb"""# of the app
export HOST="a b"
PORT=8001 \

URL=http://h/?a=1&b=2#c
 NAME = 'it costs $5 \ "x"' # what it says
EMPTY=
NONE=""
"""


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_variables_become_lines_where_all_read_the_same_in_them(encoding: str, end: str) -> None:
    text = VARIABLES.decode().replace(" \\\n", " \n").replace("\n", end)
    lines = made_of(text.encode(encoding))
    assert lines.count(b"\n") == text.count("\n")
    assert meant(lines) == {
        "HOST": "a b", "PORT": "8001", "URL": "http://h/?a=1&b=2#c",
        "NAME": 'it costs $5 \\ "x"', "EMPTY": "", "NONE": "",
    }  # fmt: skip


@pytest.mark.parametrize(
    "line",
    [
        *(
            "B=$A",
            'B="$A"',
            r'B="a\nb"',
            r"B=a\b",
            "B=it's",
            'B="a',
            "B=a # b",
            "B=#a",
            'B="a"b',
            "B",
        ),
        *("B=1\rC=2", 'B="1\rC=2"', "B='1\rC=2'"),  # classic Mac line endings
    ],
)
def test_a_variable_that_may_be_read_in_two_ways_is_left_to_be_refused(line: str) -> None:
    """The node then rejects it with its line number and a hint."""
    assert made_of(f"A=1\n{line}\n".encode()).split(b"\n")[1:-1] == [line.encode()]


@pytest.mark.parametrize("separator", [",", ";", "\t"])
@pytest.mark.parametrize("end", ["\n", "\r\n"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_table_becomes_lines_as_spreadsheets_mean_it(
    separator: str, end: str, encoding: str
) -> None:
    rows = ["key|value", 'a|"x|y"', '"b"|"say ""hi"""', '"c|d"|"two\nlines"', "", "ä|ö"]
    text = "".join(row.replace("|", separator) + end for row in rows)
    lines = made_of(text.encode(encoding))
    assert lines.count(b"\n") == text.count("\n")
    assert lines.splitlines()[-1] == '{"key": "ä", "value": "ö"}'.encode()
    assert meant(lines) == {
        "a": f"x{separator}y", "b": 'say "hi"', f"c{separator}d": "two\nlines", "ä": "ö",
    }  # fmt: skip


@pytest.mark.parametrize("separator", [",", ";", "\t"])
def test_what_spreadsheets_leave_in_a_table_does_not_matter(separator: str) -> None:
    rows = [f"sep={separator}", "key|value||", "a|1||", "|||", "b|2||", "|||"]
    text = "".join(row.replace("|", separator) + "\r\n" for row in rows)
    lines = made_of(text.encode("utf-8-sig"))
    assert lines.count(b"\n") == len(rows)
    assert meant(lines) == {"a": "1", "b": "2"}


@pytest.mark.parametrize("row", [b"b,2,3", b"b", b'"b,2', b"b,\xe4", b'"b"c,2'])
def test_a_row_that_is_none_is_left_to_be_refused(row: bytes) -> None:
    assert made_of(b"key,value\na,1\n" + row + b"\n").splitlines()[2:] == [row]


def test_import_takes_an_export_of_consul() -> None:
    with FakeNode(lambda _: json_reply({"lines_done": 3, "deleted": 0})) as node:
        content = FILES["Consul"].encode()
        done = run("import", "-", "--endpoints", node.endpoint, stdin=content)
        (seen,) = node.seen
    assert (done.returncode, done.stdout) == (0, b"3 elements are done\n")
    assert meant(seen.body) == TEXTS

"""Detection and conversion of the file formats that ``import`` accepts."""

from __future__ import annotations

import contextlib
import io
import json
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.cli.importer.readers import read_source
from anchor.formats import json_reader
from anchor.formats import text as text_files
from anchor.formats.text import ImportFormatError
from tests.support.cli.import_samples import ENTRIES, FILES, TEXTS, parse_lines
from tests.support.cli.processes import run
from tests.support.client.fakes import FakeNode, json_reply


def convert(content: bytes, size: int = 1 << 20) -> bytes:
    """Return the JSON lines that a file is converted to."""
    return b"".join(read_source(io.BytesIO(content), size).chunks)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("file", FILES)
def test_json_formats_are_converted_with_any_bom_line_ending_or_chunk_size(
    file: str, encoding: str
) -> None:
    for text in (FILES[file], FILES[file].replace("\n", "\r\n")):
        for size in (1 << 20, 50):
            assert parse_lines(convert(text.encode(encoding), size)) == TEXTS


def test_concatenated_documents_are_all_imported() -> None:
    other = json.dumps([{"key": "b", "value": "2"}])
    for encoding in ("utf-8", "utf-8-sig"):
        both = FILES["etcd"].encode(encoding) + other.encode(encoding)
        assert parse_lines(convert(both)) == {**TEXTS, "b": "2"}
    assert parse_lines(convert(b"".join(json.dumps(each).encode() for each in ENTRIES))) == TEXTS
    variables = "A=1\n".encode("utf-8-sig") + "B=2\n".encode("utf-8-sig")
    assert parse_lines(convert(variables)) == {"A": "1", "B": "2"}


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-16", "utf-32"])
def test_wide_encodings_are_converted(encoding):
    for text in FILES.values():
        assert parse_lines(convert((text + " " * 3000).encode(encoding), 51)) == TEXTS
    for text in ("key,value\r\nä,€\r\n", "ä=€\r\n", "# old Mac\rä=€\r"):
        assert parse_lines(convert(text.encode(encoding))) == {"ä": "€"}


@pytest.mark.parametrize("kvs", [{}, {"kvs": []}, {"kvs": None}, {"count": 0}])
def test_empty_export_gives_no_lines(kvs: dict[str, object]) -> None:
    assert convert(json.dumps({"header": {"revision": 9}, **kvs}).encode()) == b""
    assert convert(b"[]") == b""


@given(
    st.binary(max_size=200)
    | st.text('{}[]",: \nkeyvalue01=', max_size=60).map(str.encode)
    | st.sampled_from([b"a=1\nb=2\n", b"key,value\n", b'[{"a": 1}]', b'[1, {"key": "a"}]', b"{"])
)
def test_other_content_is_rejected_or_converted_to_whole_lines(content: bytes) -> None:
    with contextlib.suppress(ImportFormatError):
        for chunk in read_source(io.BytesIO(content), 64).chunks:
            assert chunk.endswith(b"\n")


@pytest.mark.parametrize(
    ("content", "count", "message"),
    [
        (b'[\n {"key": "a"},\n {"key": "b", x}\n]', 1, "line 3, character 15: invalid JSON: "),
        (b'[{"key": "a"}, {"key": "b"}', 2, "line 1, character 28: unexpected end of file"),
        (b'[{"key": "a"} {"key": "b"}]', 1, "line 1, character 15: expected , or ]"),
        (b'{\n"key": "a"}\n{\n"key": ', 1, "line 4, character 8: invalid JSON: "),
        (b'[{"key": "a"}, {"key": "\xe4"}]', 1, "save the file as UTF-8"),
    ],
)
def test_syntax_error_is_raised_with_its_position_after_the_valid_elements(
    content: bytes, count: int, message: str
) -> None:
    for size in (1 << 20, 64):
        chunks = read_source(io.BytesIO(content), size).chunks
        read: list[bytes] = []
        with pytest.raises(ImportFormatError, match=re.escape(message)):
            read.extend(chunks)
        assert b"".join(read).count(b"\n") == count


class InfiniteFile(io.RawIOBase):
    """An infinite file: a prefix, then a repeated pattern."""

    def __init__(self, prefix: bytes, pattern: bytes) -> None:
        self._next = prefix
        self._pattern = pattern
        self.bytes_read = 0

    def read(self, size: int = -1) -> bytes:
        """Return exactly ``size`` bytes."""
        assert size >= 0, "it would not end"
        self._next += self._pattern * (size // len(self._pattern) + 1)
        data, self._next = self._next[:size], self._next[size:]
        self.bytes_read += size
        return data


LINE = b'{"key": "a", "value": "1"}\n'


@pytest.mark.parametrize(
    ("prefix", "pattern"),
    [
        (b"", LINE),
        (b'{"key": "a", "value": 1,}\n', LINE),  # one mistake
        (b'{"key": "kvs", "value": "1"}\n', LINE),
        (b"[", LINE.replace(b"\n", b",\n")),
        (b"", LINE.replace(b", ", b",\n")),
        (b'{"header": {}, "kvs": [', b'{"key": "YQ=="},'),
        (b"key,value\n", b"".join(b"%d,1\n" % number for number in range(2000))),
    ],
    ids=lambda content: content[:30].decode(),
)
def test_conversion_streams_without_reading_the_whole_file(prefix: bytes, pattern: bytes) -> None:
    file = InfiniteFile(prefix, pattern)
    chunks = read_source(file, 1000).chunks  # type: ignore[arg-type]
    assert sum(len(next(chunks)) for _ in range(10)) >= 5000
    assert file.bytes_read <= 30_000


@pytest.mark.parametrize(("prefix", "pattern"), [(b"[", b'{"key": "'), (b"A=1\n", b"#")])
def test_oversized_element_or_line_aborts_the_conversion(
    prefix: bytes, pattern: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(json_reader, "MAX_ELEMENT_CHARACTERS", 10_000)
    monkeypatch.setattr(text_files, "MAX_LINE_BYTES", 10_000)
    file = InfiniteFile(prefix, pattern)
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
def test_env_file_is_converted_without_quotes_or_export(encoding: str, end: str) -> None:
    text = VARIABLES.decode().replace(" \\\n", " \n").replace("\n", end)
    lines = convert(text.encode(encoding))
    assert lines.count(b"\n") == text.count("\n")
    assert parse_lines(lines) == {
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
            "B=#a",
            "B=a\u00a0# b",
            'B="a"b',
            "B",
        ),
        *("B=1\rC=2", 'B="1\rC=2"', "B='1\rC=2'"),  # classic Mac line endings
    ],
)
def test_ambiguous_env_line_is_rejected(line: str) -> None:
    with pytest.raises(ImportFormatError, match=r"line 2 of this \.env file"):
        convert(f"A=1\n{line}\n".encode())


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("Acme  # it's $5", "Acme"),
        (" # to be filled in", ""),
        ('"a # b" # c', "a # b"),
        (r'"say \"hi\" \\"', 'say "hi" \\'),
        ('"one\r\n# two\r\n"', "one\n# two\n"),
        ("'one\n$two'", "one\n$two"),
    ],
)
def test_env_comments_escapes_and_multi_line_values(text, value):
    lines = convert(f"app/a={text}\nB=2\n".encode())
    assert parse_lines(lines) == {"app/a": value, "B": "2"}
    assert lines.count(b"\n") == text.count("\n") + 2


@pytest.mark.parametrize(
    "text",
    [
        'key, value\na, "x, y"\nb, 2\n',
        ' Key ; Value \n a ; "x, y" \n b ; 2 \n',
        '"key"," value"\n"a"," x, y"\n"b"," 2"\n',
        'value,key\n"x, y",a\n2,b\n',
        'key,value,Remarks\na,"x, y",checked\nb,2\n',
        ";key;value\n;a;x, y\n;b;2\n",
        'Settings\n\n# a, b\n"key","value"\na,"x, y"\n# comment\n  \nb,2',
    ],
)
def test_csv_header_decides_the_columns_and_the_padding(text):
    assert parse_lines(convert(text.encode())) == {"a": "x, y", "b": "2"}


def test_csv_spaces_are_data_under_a_header_without_spaces():
    assert parse_lines(convert(b"key,value\na, 1 \n")) == {"a": " 1 "}


def test_csv_columns_with_a_meaning_are_kept_and_others_are_reported():
    source = read_source(io.BytesIO(b"key,TTL,value,Note\na,5s,1,x\nb,,2,y\n"), 100)
    assert [json.loads(line) for line in b"".join(source.chunks).split(b"\n") if line] == [
        {"key": "a", "value": "1", "ttl": "5s"},
        {"key": "b", "value": "2"},
    ]
    assert source.findings.warnings == ["the column Note was not imported"]


@pytest.mark.parametrize("separator", [",", ";", "\t"])
@pytest.mark.parametrize("end", ["\n", "\r\n"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_csv_quoting_is_parsed_and_line_numbers_are_preserved(
    separator: str, end: str, encoding: str
) -> None:
    rows = ["key|value", 'a|"x|y"', '"b"|"say ""hi"""', '"c|d"|"two\nlines"', "", "ä|ö"]
    text = "".join(row.replace("|", separator) + end for row in rows)
    lines = convert(text.encode(encoding))
    assert lines.count(b"\n") == text.count("\n")
    assert lines.splitlines()[-1] == '{"key": "ä", "value": "ö"}'.encode()
    assert parse_lines(lines) == {
        "a": f"x{separator}y", "b": 'say "hi"', f"c{separator}d": "two\nlines", "ä": "ö",
    }  # fmt: skip


@pytest.mark.parametrize("separator", [",", ";", "\t"])
def test_csv_separator_line_and_empty_cells_are_ignored(separator: str) -> None:
    rows = [f"sep={separator}", "key|value||", "a|1||", "|||", "b|2||", "|||"]
    text = "".join(row.replace("|", separator) + "\r\n" for row in rows)
    lines = convert(text.encode("utf-8-sig"))
    assert lines.count(b"\n") == len(rows)
    assert parse_lines(lines) == {"a": "1", "b": "2"}


@pytest.mark.parametrize("row", [b"b,2,3", b"b", b'"b,2', b"b,\xe4", b'"b"c,2'])
def test_invalid_csv_row_is_rejected(row: bytes) -> None:
    with pytest.raises(ImportFormatError, match=r"^line 3\b"):
        convert(b"key,value\na,1\n" + row + b"\n")


@pytest.mark.system
def test_import_reads_a_consul_export_from_stdin() -> None:
    replies = [json_reply({"locks": [], "next": None}), json_reply({"lines_done": 3, "deleted": 0})]
    with FakeNode(replies) as node:
        content = FILES["Consul"].encode()
        result = run("import", "-", "--allow-plain", "--endpoints", node.endpoint, stdin=content)
        _, seen = node.seen
    assert (result.returncode, result.stdout) == (0, b"3 elements are done\n")
    assert parse_lines(seen.body) == TEXTS

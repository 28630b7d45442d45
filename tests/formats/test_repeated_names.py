"""A file that gives one name several values writes each key once, or is refused."""

from __future__ import annotations

import io
import json

import pytest

from anchor.cli.importer.readers import read_source
from anchor.formats import repeated_names
from anchor.formats.text import ImportFormatError


def read(name, text, **options):
    """Return the number, key and value of each line that is written, and the warnings."""
    source = read_source(io.BytesIO(text.encode()), 4096, name, **options)
    lines = enumerate(b"".join(source.chunks).splitlines(), 1)
    writes = [(number, *json.loads(line).values()) for number, line in lines if line]
    return writes, source.findings.warnings


def warning(first, last, name):
    return f"lines {first} and {last} give {name} different values; only the last one is imported"


def log(lines):
    return "".join(f"time={second} level=info\n" for second in range(lines))


@pytest.mark.parametrize("name", [".env", "app.properties"])
@pytest.mark.parametrize(
    ("values", "warnings"),
    [("111", []), ("121", [warning(4, 5, "A")]), ("122", [warning(1, 5, "A")])],
)
def test_the_last_value_wins_with_a_warning_if_it_differs(name, values, warnings):
    text = "A={}\n# comment\nB=b\nA={}\nA={}\n".format(*values)
    assert read(name, text) == ([(3, "B", "b"), (5, "A", values[-1])], warnings)


def test_a_value_of_several_lines_keeps_the_line_numbers():
    assert read(".env", "A='1\n2'\nexport A=3\n") == ([(3, "A", "3")], [warning(1, 3, "A")])


def test_a_log_is_one_write_and_one_warning():
    writes = [(1000, "time", "999 level=info")]
    assert read("app.log", log(1000)) == (writes, [warning(999, 1000, "time")])


def test_a_large_log_is_refused_before_its_end(monkeypatch):
    monkeypatch.setattr(repeated_names, "MAX_REPEATED_BYTES", 1000)
    with pytest.raises(ImportFormatError, match=r"line 2\d: .* such as time; .* not a log"):
        read("app.log", log(1000))


def test_many_repeated_names_are_counted():
    text = "".join(f"N{number}={value}\n" for value in "ab" for number in range(100))
    writes, warnings = read(".env", text)
    assert len(writes) == 100
    assert warnings[4:] == [warning(5, 105, "N4"), "in all, 100 names have several values"]


def test_a_chosen_document_overrides_an_earlier_one_without_a_warning():
    text = "a=1\nb=1\n#---\na=2\nc=1\nc=2\n"
    writes = [(2, "b", "1"), (4, "a", "2"), (6, "c", "2")]
    assert read("app.properties", text, documents="all") == (writes, [warning(5, 6, "c")])


@pytest.mark.parametrize("row", ["a,2,,", "a,1,5s,", "YQ==,2,,base64"])
def test_csv_refuses_two_values_for_a_key(row):
    with pytest.raises(ImportFormatError, match=r"line 4 of this CSV file: line 2 gives the key"):
        read("a.csv", f"key,value,ttl,key_encoding\na,1,,\nb,1,,\n{row}\n")


def test_csv_writes_a_repeated_row_once():
    assert read("a.csv", "key,value\na,1\nb,1\na,1\n") == ([(2, "a", "1"), (3, "b", "1")], [])


def test_json_lines_are_applied_in_order():
    text = '{"key":"a","value":"1"}\n{"key":"a","value":"2"}\n'
    assert read("a.jsonl", text) == ([(1, "a", "1"), (2, "a", "2")], [])

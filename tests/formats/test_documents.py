"""Configuration files as people save them: properties, JSON, YAML, TOML, INI and directories."""

import os
import tracemalloc

import pytest

from anchor.cli.importer.readers import read_directory
from anchor.formats.directory import convert_small_files
from anchor.formats.text import Findings, ImportFormatError
from tests.support.cli.import_samples import keys_of, parse_lines

PROPERTIES = r"""! Written by hand
title="Corner shop"
greeting=Good morning,\u0020
url=https\://shop.example/a
error=Can't save # yet
password=${DB_PASSWORD}
servers[0]=alpha
city=Z\u00fcrich \ud83d\ude00
timeout: 30
   spaced   out  = x
a\ b\=c = one, \
          two
path=C:\\temp\\
# a comment does not continue \
bare
"""
PROPERTIES_KEYS = {
    "title": '"Corner shop"',
    "greeting": "Good morning, ",
    "url": "https://shop.example/a",
    "error": "Can't save # yet",
    "password": "${DB_PASSWORD}",
    "servers[0]": "alpha",
    "city": "Zürich 😀",
    "timeout": "30",
    "spaced": "out  = x",
    "a b=c": "one, two",
    "path": "C:\\temp\\",
    "bare": "",
}
YAML = """\
# settings
defaults: &defaults
  port: 05432
db:
  <<: *defaults
  host: dö1
  ratio: 1.10
  note: |
    two
    lines
search: no
regions: [north, 7, "8", 010, {a: null}]
empty:
"""
YAML_KEYS = {
    "defaults/port": "05432",
    "db/port": "05432",
    "db/host": "dö1",
    "db/ratio": "1.10",
    "db/note": "two\nlines\n",
    "search": "no",
    "regions": '["north", 7, "8", "010", {"a": null}]',
    "empty": "",
}
TOML = """\
size = 1_000
[db]
ratio = 1.10 # a comment
on = true
host = "d\\u00f61"
note = \"\"\"
two
lines\"\"\"
since = 2026-01-02
[[servers]]
port = 0x10
"""
TOML_KEYS = {
    "size": "1_000",
    "db/ratio": "1.10",
    "db/on": "true",
    "db/host": "dö1",
    "db/note": "two\nlines",
    "db/since": "2026-01-02",
    "servers": '[{"port": 16}]',
}
SAMPLES = {
    "service.properties": (PROPERTIES, PROPERTIES_KEYS),
    "nested.yaml": (YAML, YAML_KEYS),
    "app.toml": (TOML, TOML_KEYS),
    "APP.INI": (
        "; settings\ntop=1\n[DEFAULT]\nRate = 5%\n[db]\nHost: dö1\n",
        {"top": "1", "DEFAULT/Rate": "5%", "db/Host": "dö1"},
    ),
    "nested.json": (
        '{\n  "db": {"ratio": 1.10, "big": 1E400},\n  "on": false,\n  "l": [1.0, "ö"]\n}\n',
        {"db/ratio": "1.10", "db/big": "1E400", "on": "false", "l": '[1.0, "ö"]'},
    ),
    "name-value.csv": ("Name,Value\napp/mode,live\n", {"app/mode": "live"}),
    "powershell.json": ('[{"Key": "app/mode", "Value": "live"}]', {"app/mode": "live"}),
    "names.jsonl": (
        '{"NAME": "a", "Value": "1"}\n{"name": "b", "value": "2"}\n',
        {"a": "1", "b": "2"},
    ),
}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("name", SAMPLES)
def test_scalars_keep_their_text_with_any_encoding_and_line_ending(name, encoding):
    text, expected = SAMPLES[name]
    for ending in ("\n", "\r\n"):
        content = text.replace("\n", ending).encode(encoding)
        assert keys_of(name, content, flatten=True) == expected


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("flat.json", '{"host": "db1", "port": 5432, "ratio": 1.10, "debug": false}'),
        ("-", '{\n"host": "db1",\n"port": 5432,\n"ratio": 1.10,\n"debug": false\n}'),
        ("flat.yml", "host: db1\nport: 5432\nratio: 1.10\ndebug: false"),
        ("-", "---\nhost: 'db1'\nport: 5432\nratio: 1.10\ndebug: false\n"),
    ],
)
def test_a_flat_object_gives_one_key_for_each_member(name, text):
    assert keys_of(name, text) == {"host": "db1", "port": "5432", "ratio": "1.10", "debug": "false"}


def test_properties_keep_trailing_spaces():
    assert keys_of("a.properties", "a=ü  \n".encode()) == {"a": "ü  "}


def test_properties_in_another_encoding_are_refused_instead_of_garbled():
    with pytest.raises(ImportFormatError, match=r"line 2: .* save it as UTF-8"):
        keys_of("a.properties", "a=1\nb=5 €\n".encode("cp1252"))


def aliases(levels):
    lines = (f"a{n + 1}: &a{n + 1} [{', '.join([f'*a{n}'] * 9)}]" for n in range(levels))
    return f"a0: &a0 {'x' * 100_000}\n" + "\n".join(lines)


@pytest.mark.parametrize(
    ("name", "text", "reason"),
    [
        ("a.yaml", "a: 1\na: 2", "'a' occurs twice"),
        ("a.json", '{"a": 1, "a": 2}', "'a' occurs twice"),
        ("a.yaml", "a/b: 1\na: {b: 2}", "both become the key 'a/b'"),
        ("a.yaml", "a: 1\n---\nb: 2", "2 documents"),
        ("a.yaml", "a: !!python/object/apply:os.getcwd []", "line 1: the YAML tag"),
        ("a.yaml", "a: &x [*x]", "names no complete earlier node"),
        ("a.yaml", "a:\n\tb: 1", "line 2"),
        ("a.yaml", "- a\n- b", "not a mapping"),
        pytest.param("a.yaml", aliases(9), "expands to more than", id="aliases"),
        pytest.param("a.yaml", "a: " + "[" * 100 + "]" * 100, "nested more than", id="deep"),
        pytest.param("a.json", '{"a":' * 100 + "1" + "}" * 100, "nested more than", id="deep"),
        pytest.param("a.yaml", "a: " + "x" * (8 << 20), "exceeds 8 MiB", id="large"),
        ("a.toml", "[a]\nb = ", "line 2"),
        ("a.toml", "port = 05432", "line 1"),
        ("a.ini", "[a] b=1", "line 1: text follows a heading"),
        ("a.ini", "[a]\nb=1\n  [c]\n  d: 2", "may continue its value"),
        ("a.properties", "a=1\npath=C:\\users", "line 2 .* four hexadecimal digits"),
    ],
)
def test_a_faulty_file_is_rejected_with_its_cause(name, text, reason):
    with pytest.raises(ImportFormatError, match=reason):
        keys_of(name, text, flatten=True)


def test_a_directory_gives_its_files_without_git_or_links_out_of_it(tmp_path):
    root = tmp_path / "config"
    for name in ("config/db/host", "config/.env", "config/.git/HEAD", "secret/key"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(b"x\r\n")
    links = {"same": "db/host", "out": "../secret", "file": "../secret/key", "git": ".git/HEAD"}
    for name, target in {**links, "db/loop": "..", "broken": "none"}.items():
        (root / name).symlink_to(target)
    os.mkfifo(root / "pipe")
    source = read_directory(root, 1 << 20)
    assert parse_lines(b"".join(source.chunks)) == dict.fromkeys(
        (".env", "db/host", "same"), "x\r\n"
    )
    assert any("link out of the directory" in each for each in source.findings.warnings)


def workspace(root, packages):
    """Link each package to all later ones, so that the number of paths doubles with each."""
    for number in range(packages):
        (root / f"p{number}").mkdir()
        (root / f"p{number}/file").write_text("x")
        for later in range(number + 1, packages):
            (root / f"p{number}/to{later}").symlink_to(f"../p{later}")


def test_links_that_multiply_the_paths_are_refused(tmp_path):
    workspace(tmp_path, 12)
    with pytest.raises(ImportFormatError, match=r"100 paths lead through the link .*/to11,"):
        list(read_directory(tmp_path, 1 << 20).chunks)


def test_without_links_each_directory_is_read_once(tmp_path):
    workspace(tmp_path, 12)
    lines = convert_small_files(tmp_path, Findings(), follows_links=False)
    assert set(parse_lines(b"".join(lines))) == {f"p{number}/file" for number in range(12)}


def test_any_number_of_links_may_share_a_directory(tmp_path):
    workspace(tmp_path, 1)
    for number in range(150):
        (tmp_path / f"host{number}").symlink_to("p0")
    assert len(parse_lines(b"".join(read_directory(tmp_path, 1 << 20).chunks))) == 151


@pytest.mark.parametrize(
    ("kind", "start", "part", "end"),
    [
        ("json", '{"url": "http://a", "list": [', '"item",', '""]}'),
        ("json", '{"a": "', r"ab\n", '",} // note'),
        ("toml", 'a="', r"text\n", '"'),
        ("env", 'A="', r"text\"", '"'),
        ("properties", "", "name", ""),
        ("ini-php", '[a]\nb="', "text", '"'),
        ("ini-git", "[a]\nb=", "text", ""),
        ("ini-mysql", "[a]\nb='", "text", "'"),
    ],
)
def test_a_long_line_needs_memory_for_only_a_few_copies(kind, start, part, end):
    text = start + part * 50_000 + end
    tracemalloc.start()
    try:
        assert keys_of("file", text, kind=kind, flatten=True)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 30 * len(text)

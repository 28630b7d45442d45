"""Files that ``import`` refuses, and the cause that it names."""

from __future__ import annotations

import gzip
import io
import json
from functools import partial
from itertools import product

import pytest

from anchor.cli.importer.readers import FORMATS, read_source, read_typed
from anchor.cli.importer.validation import validate
from anchor.formats.text import ImportFormatError

HEADER = {"revision": 9}
A, B = ({"key": key, "mod_revision": 5, "value": "MQ=="} for key in ("YQ==", "Yg=="))
BARE = {"key": "Yw==", "mod_revision": 5}


def check(content, name="", **options):
    source = read_source(io.BytesIO(content), 64, name, **options)
    validate(source.chunks, source.unit)
    return source.findings


def documents(*each, **options):
    return "\n".join(json.dumps(document, **options) for document in each).encode()


def page(kvs, count, **more):
    return {"header": HEADER, "kvs": kvs, "count": count, **more}


@pytest.mark.parametrize("options", [{}, {"sort_keys": True, "indent": 1}])
@pytest.mark.parametrize(
    ("content", "cause"),
    [
        ([page([BARE], 1)], "--keys-only .* --allow-empty-values"),
        ([page([{**BARE, "value": ""}], 1)], "--keys-only"),
        ([page([A], 1), page([BARE], 1)], "--keys-only"),
        ([page([BARE], 1), page([A], 1)], "--keys-only"),
        ([BARE, BARE], "--keys-only"),
        ([[BARE]], "--keys-only"),
        ([page([A], 3, more=True)], "incomplete: .* 1 of 3 keys"),
        ([[page([A], "3", more=True)]], "incomplete: .* 1 of 3 keys"),
        ([{"more": True, "kvs": [A]}], "incomplete"),
        ([page([A], 3, more=True), page([B], 1)], "incomplete"),
        ([{"header": HEADER, "count": 5}], "--count-only"),
        ([{"header": HEADER, "members": [{}]}], 'has "members" instead'),
        ([{"action": "get", "node": {"dir": True, "nodes": [{"dir": True}]}}], "v2 .* incomplete"),
        ([{"action": "set", "node": {}}], "an event of etcd's v2 API"),
        ([["app/a"]], "names without values"),
        ([page([A, {**B, "value": "not base64"}], 2)], "element 2: .* base64"),
    ],
)
def test_incomplete_export_is_refused(content, cause, options):
    with pytest.raises(ImportFormatError, match=cause):
        check(documents(*content, **options))


def test_complete_exports_that_look_incomplete_are_accepted():
    assert check(documents(page([BARE, A], 2))).is_etcd
    assert check(documents(page([BARE], 1)), allow_empty_values=True).is_etcd
    assert check(documents(page([BARE], 3, more=True), page([A, B], 2))).warnings == []
    assert check(documents(page([A], 2))).warnings == [
        "the export was filtered: it has 1 of 2 keys"
    ]


@pytest.mark.parametrize(
    ("name", "content", "cause"),
    [
        ("a.toml", b'[db]\nhost = "x"\n', "'db' has members of its own; pass --flatten"),
        ("-", b'title = "x"\n[[servers]]\n', "line 2: .* could be TOML or INI"),
        ("a.ini", b"; comment\n[my db]\nhost=x\n", "'my db' has members of its own"),
        ("a.toml", b'hosts = ["a", "b"]\n', "line 1 of this TOML file"),
        ("-", b"key,\tvalue\na,\tb\n", "line 1 of this CSV file: .* padded with tabs"),
        ("-", "key,\xa0value\na,\xa0b\n".encode(), "special spaces"),
        ("a.ini", b"a=b # c\n", "may start a comment"),
        ("-", b"db:\n  host: x\n", "YAML"),
        ("-", b"---\n- key: a\n", "YAML"),
        ("-", b"<?xml?>", "XML"),
        ("-", b"a,1\nb,2\n", "CSV file whose first line does not name"),
        ("-", b";a;1\n;b;2\n", "CSV file whose first line does not name"),
        ("-", b"a,1\nkey,value\n", "line 1 .* above the header"),
        ("-", b"key,value,value\n", "two columns are named value"),
        ("-", b"key,value,note\na,1,5,x\n", "line 2 of this CSV file: .* more cells"),
        ("-", b"key,value\na,1\n,2\n", "line 3: .*key"),
        ("-", b"key,value,ttl\na,1,soon\n", "line 2: .*ttl"),
        ("-", b"A=1\nB=\xe4\n", "line 2: the byte 0xe4 is not UTF-8"),
        ("-", "A=1\n".encode("utf-16")[:-1], "UTF-16 but is truncated"),
        ("-", b"app/a\n1\n", "etcdctl's plain output"),
        ("-", b'"ClusterID" : 1\n', "-w fields"),
        ("-", b"app/a:1\n", "consul kv get"),
        ("-", gzip.compress(b"A=1\n", mtime=0), "gzip"),
        ("-", b'{"key": "a", "value": "1"}\nB=2\n', "line 2: .* import each format separately$"),
    ],
)
def test_unsupported_or_ambiguous_file_is_named(name, content, cause):
    with pytest.raises(ImportFormatError, match=cause):
        check(content, name)


@pytest.mark.parametrize(
    ("name", "content"), [("a.json", b'["hunter2"]'), ("a.yaml", b"pw: !hunter2 more")]
)
def test_a_refusal_does_not_quote_what_may_be_a_secret(name, content):
    with pytest.raises(ImportFormatError) as refusal:
        check(content, name)
    assert "hunter2" not in str(refusal.value)


def test_a_yaml_value_that_looks_like_a_tag_needs_quotes():
    with pytest.raises(ImportFormatError, match=r"tag is unsupported; .* with ! needs quotes"):
        check(b"pw: !hunter2 more", "a.yaml")
    assert not check(b'pw: "!hunter2 more"', "a.yaml").warnings


def test_a_skipped_title_is_named_by_its_line():
    findings = check(b"hunter2\nkey,value\na,1\n", "a.csv")
    assert findings.warnings == ["line 1 was skipped as a title"]


PASSWORDS = (
    "X", "a$X", "a${X}", "${X:?X}", "${X%X}", "$(X)", "`X`", '"X', "'X'X", '"\\X"', "\\uX", "a #X",
    "*X", "&X X: X", "!X", "!X!X X", "!!int X", "%X", "@X", "|X", "[X", "{X", "X: X", "X,X;X",
    "0xX", "X\0", "X\udcff", '"\\ud800X"', "a\nX", "%(X)s", '"X"', '["X"]',
)  # fmt: skip
LAYOUTS = (
    "p=V\n", "[s]\np = V\n", "p: V\n", '{"p": V}', "key,value\np,V\n", "p,V\n",
    '{"key": "p", "value": V, "encoding": "base64"}\n', '{"key": "p", "value": V}\n',
)  # fmt: skip


@pytest.mark.parametrize("kind", ["", *FORMATS])
def test_no_error_quotes_a_value(kind):
    errors = []
    readers = read_source, partial(read_source, flatten=True), read_typed
    for layout, password, read in product(LAYOUTS, PASSWORDS, readers):
        content = layout.replace("V", password.replace("X", "hunter2"))
        try:
            source = read(io.BytesIO(content.encode(errors="surrogateescape")), 64, kind=kind)
            validate(source.chunks, source.unit)
        except ImportFormatError as error:
            errors.append((content, str(error)))
    assert errors
    assert [each for each in errors if "unter" in each[1]] == []


def test_no_error_quotes_a_value_without_libyaml(monkeypatch):
    monkeypatch.delattr("yaml.CBaseLoader", raising=False)
    test_no_error_quotes_a_value("yaml")


@pytest.mark.parametrize("position", [2000, 4096], ids=["of a line", "of the file"])
def test_a_space_where_the_examined_part_ends_is_not_trailing(position):
    check(b"A=".ljust(position - 1, b"x") + b" y\n", is_strict=True)


@pytest.mark.parametrize("content", [b"A=x ", b"A=x \r\n", b"A=" + b"x" * 3000 + b" \n"], ids=len)
def test_a_trailing_space_makes_the_format_ambiguous(content):
    with pytest.raises(ImportFormatError, match=r"line 1: .* trailing spaces"):
        check(content, is_strict=True)

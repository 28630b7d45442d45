"""``import --flatten --typed`` followed by ``--typed``, checked by each format's own parser."""

import io
import json
import tomllib

import pytest
import tomli_w
import yaml
from hypothesis import given
from hypothesis import strategies as st

from anchor.cli.importer.readers import read_typed
from anchor.formats.json_exports import read_export
from anchor.formats.keys import Keys, RenderError
from anchor.formats.text import ImportFormatError
from anchor.formats.writers import content_of

PARSE = {"json": json.loads, "yaml": yaml.safe_load, "toml": tomllib.loads}
DUMP = {"json": json.dumps, "toml": tomli_w.dumps}
WORDS = [
    "",
    ".",
    "a/b",
    "a%2Fb",
    "a.b",
    "0",
    "1.10",
    " 1\n",
    '"a"',
    "[]",
    "null",
    "no",
    "<<",
    "key",
]
TEXT = st.text() | st.sampled_from(WORDS)
SCALARS = TEXT | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False)


class QuotingDumper(yaml.SafeDumper):
    """Quotes all strings, because PyYAML knows only those that need it in YAML 1.1."""


QuotingDumper.add_representer(
    str, lambda dumper, text: dumper.represent_scalar("tag:yaml.org,2002:str", text, '"')
)
DUMP["yaml"] = lambda document: yaml.dump(document, Dumper=QuotingDumper)


def stored(kind, text, **options):
    source = read_typed(io.BytesIO(text.encode()), 1 << 20, f"a.{kind}", **options)
    return read_export(b"", source.chunks)


def assert_returns(kind, text):
    written = content_of(kind, stored(kind, text), typed=True).decode()
    # Unlike ==, the texts tell 1 from 1.0 and True.
    assert yaml.dump(PARSE[kind](written)) == yaml.dump(PARSE[kind](text))


@pytest.mark.parametrize("kind", PARSE)
@given(data=st.data())
def test_any_document_returns_equal(kind, data):
    values = st.recursive(
        SCALARS if kind == "toml" else SCALARS | st.none(),
        lambda inner: st.lists(inner, max_size=3) | st.dictionaries(TEXT, inner, max_size=3),
        max_leaves=8,
    )
    names = TEXT.filter(lambda name: name.strip(".") and "/" not in name)
    assert_returns(kind, DUMP[kind](data.draw(st.dictionaries(names, values, max_size=4))))


def test_the_stored_values_are_plain_where_they_can_be():
    text = """
        db: {host: db1, port: 80}
        version: "1.10"
        rule_files:
        hosts: [a, b]
        labels:
          example.org/team: web
        on: push
    """
    assert stored("yaml", text).keys == {
        b"db/host": b"db1",
        b"db/port": b"80",
        b"version": b'"1.10"',
        b"rule_files": b"null",
        b"hosts": b'["a", "b"]',
        b"labels": b'{"example.org/team": "web"}',
        b"on": b"push",
    }
    assert_returns("yaml", text.replace("on: push", ""))


@pytest.mark.parametrize(
    ("kind", "text"),
    [
        ("yaml", "a: [~, True, 0x1F, +1, .5, 1., 1.0e+3, 1.2.3, 80:80, 15s, !!str 1, NaN]"),
        ("yaml", "a: &a {b: 1, c: 2}\nd: {<<: [*a, {b: 4}], c: 3}\ne: |\n  1\n"),
        ("toml", "a = [1_000, 0o755, 0b11, +1e3]\n[[b.c]]\n[d.'e.f']"),
        ("json", '{"key": "a", "value": "b"}'),
        ("json", '{"a":' * 63 + "1" + "}" * 63),
    ],
)
def test_other_spellings_return_equal(kind, text):
    assert_returns(kind, text)


@pytest.mark.parametrize(
    "scalar",
    ["on", "No", "y", "0755", "08", "0o7", "1e3", "1_000", "1:30", "-.5", "2026-01-31", ".nan"],
)
def test_a_yaml_scalar_without_one_meaning_in_json_needs_quotes(scalar):
    with pytest.raises(ImportFormatError, match=r"'a/0/b' (has a value that|is a date, a time)"):
        stored("yaml", f"a:\n- b: {scalar}")
    assert_returns("yaml", f"a:\n- b: '{scalar}'")


@pytest.mark.parametrize(
    ("kind", "text", "cause"),
    [
        ("yaml", "a: {200: ok}", "'a/200' has a name"),
        ("yaml", "a: [{no: 1}]", "'a/0/no' has a name"),
        ("yaml", "# a: 1", "only comments"),
        ("yaml", "a: !Ref b", "line 1: .* the tag"),
        ("yaml", "a: !!float 1", "line 1: .* the tag"),
        ("json", '[{"key": "a", "value": "b"}]', "is a list"),
        ("json", '{"a/b": 1}', "'a/b' is a top-level name"),
        ("json", '{"a": NaN}', "'a' is .* a number"),
        ("toml", "a = 2026-01-31", "'a' is a date"),
        ("ini", "[a]\nb = 1", "read as ini"),
    ],
)
def test_what_cannot_be_kept_is_named(kind, text, cause):
    with pytest.raises(ImportFormatError, match=f"{cause}.*--format raw"):
        stored(kind, text)


def test_one_of_several_documents_can_be_chosen():
    assert stored("yaml", "a: 1\n---\nb: 2", documents="2").keys == {b"b": b"2"}


def as_document(keys):
    return json.loads(content_of("json", keys, typed=True))


@pytest.mark.parametrize(
    ("documents", "expected"),
    [
        (["a: {b: 1, c: [1, 2]}", "a: {c: [3], d: '4'}"], {"a": {"b": 1, "c": [3], "d": "4"}}),
        (["a: {b: 1}", "a.b: 2", "{}"], {"a": {"b": 2}}),
        (["a[0]: 1\na[1]: 2", "a: [3]"], {"a": [3]}),
        (["a: {b: 1}", "a: {'[/c]': 2}"], {"a": {"b": 1, "[/c]": 2}}),
        (["a: {}", "a: {b: 1}", "a:"], {"a": {"b": 1}}),
        (["a: &x {b: 1}\nc: *x", "a: {b: 2}"], {"a": {"b": 2}, "c": {"b": 1}}),
        (["a: 1", "spring.config: {activate: {on-profile: prod}}"], {"a": 1}),
        (
            ["spring: {profiles: {active: dev}}", "spring: {profiles: dev}"],
            {"spring": {"profiles": {"active": "dev"}}},
        ),
    ],
)
def test_several_documents_become_one(documents, expected):
    assert as_document(stored("yaml", "\n---\n".join(documents), documents="all")) == expected


@pytest.mark.parametrize(
    ("text", "documents", "cause"),
    [
        ("a: 1\n---\nspring.profiles: prod", "", r"2 \(line 3, profile prod\)"),
        ("a: 1\n---\na: {b: 1}", "1,2", "'a' is a mapping in one document"),
        ("a: {b: 1}\n---\na: [1]", "1,2", "'a' is a mapping in one document"),
        ("a: 1\n---\n- b", "all", "is a list"),
        ("a: 1\n---\nb: {no: 1}", "all", "'b/no' has a name"),
    ],
)
def test_documents_that_cannot_become_one_are_refused(text, documents, cause):
    with pytest.raises(ImportFormatError, match=cause):
        stored("yaml", text, documents=documents)


@given(TEXT)
def test_any_string_returns_as_its_text(text):
    keys = stored("json", json.dumps({"a": text}))
    assert content_of("dir", keys, typed=True) == {"a": text.encode()}


@pytest.mark.parametrize("kind", ["env", "docker-env", "properties", "dir"])
def test_a_format_without_types_gets_text(kind):
    keys = stored("yaml", "{a: '123456', b: ~, c: ['1'], d: 1.10, e: 'null'}")
    texts = {b"a": b"123456", b"b": b"", b"c": b'["1"]', b"d": b"1.10", b"e": b"null"}
    assert content_of(kind, keys, typed=True) == content_of(kind, Keys({b"": texts}))
    assert content_of(kind, keys, typed=True) != content_of(kind, keys)


@pytest.mark.parametrize("value", [b'"a" b', b'"\xff"', rb'"\ud800"', b"nullable"])
def test_a_value_that_is_not_json_stays_as_it_is(value):
    assert content_of("dir", Keys({b"": {b"a": value}}), typed=True) == {"a": value}


def layered(*layers):
    return Keys({b"%d/" % index: layer for index, layer in enumerate(layers)})


@pytest.mark.parametrize("kind", [*PARSE, "env", "properties", "dir"])
@pytest.mark.parametrize("empty", [b"{}", b"[]", b"null", b"{ }\n"])
def test_an_empty_value_gives_way_to_its_children(kind, empty):
    parents, children = {b"a": empty, b"a/b": empty}, {b"a-": b"1", b"a/b/c": b"2"}
    expected = content_of(kind, layered(children), typed=True)
    assert content_of(kind, layered(parents | children), typed=True) == expected
    assert content_of(kind, layered({b"a": b"1"}, parents, children), typed=True) == expected


def test_an_empty_mapping_in_a_later_prefix_removes_nothing():
    keys = layered({b"a/b": b"1", b"cd": b"2"}, {b"a": b"{}", b"c": b"{}"})
    assert as_document(keys) == {"a": {"b": 1}, "c": {}, "cd": 2}


@pytest.mark.parametrize("value", [b"null", b"[]", b"0", b'"{}"', b'{"c": 1}'])
def test_any_other_value_in_a_later_prefix_conflicts_with_children(value):
    with pytest.raises(RenderError, match="'1/a' has a value, so '0/a/b'"):
        as_document(layered({b"a": b"{}", b"a/b": b"1"}, {b"a": value}))


def test_without_typed_the_conflict_with_an_empty_mapping_names_the_option():
    with pytest.raises(RenderError, match="--typed reads"):
        content_of("yaml", layered({b"a": b"{}", b"a/b": b"1"}))

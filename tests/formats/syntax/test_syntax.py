"""The syntax of JSON, YAML and TOML: comments, the types in lists, and the limits."""

import pytest

from anchor.formats import documents
from anchor.formats.text import ImportFormatError
from tests.support.cli.import_samples import keys_of

JSON = """{
  // it's "why"
  "url": "http://a/*b*/", /* ü,
  } */ "text": "\\\\",
  "l": [1, ",]", /**/ ], // last
}"""


@pytest.mark.parametrize("start", ["", "// Settings\n", "/* a\n b */ "])
@pytest.mark.parametrize(("name", "kind"), [("tsconfig.json", ""), ("-", ""), ("a.ini", "json")])
def test_json_may_have_comments_and_trailing_commas(name, kind, start):
    expected = {"url": "http://a/*b*/", "text": "\\", "l": '[1, ",]"]'}
    assert keys_of(name, start + JSON, kind=kind, flatten=True) == expected


def test_a_json_list_of_keys_may_have_them_too():
    assert keys_of("-", '[ // keys\n{"key": "a", "value": "//",},\n]') == {"a": "//"}


def test_slashes_in_yaml_that_starts_like_json_are_no_comment():
    assert keys_of("a.yaml", "{url: http://a}") == {"url": "http://a"}


@pytest.mark.parametrize("text", ['{/*\n*/\n"a": 1,,}', '{\n\n"a": 1} /* open', '{\n\n"a": /**/}'])
def test_faulty_json_with_comments_is_rejected_at_its_line(text):
    with pytest.raises(ImportFormatError, match="line 3"):
        keys_of("a.json", text, kind="json")


@pytest.mark.costly
@pytest.mark.parametrize("start", ['{"a": "', '{\n"name": "x",\n"data": {"key": "'])
def test_a_large_json_object_is_rejected_with_the_limit_of_documents(start):
    with pytest.raises(ImportFormatError, match="exceeds 8 MiB"):
        keys_of("a.json", start + "x" * (10 << 20) + '"}')


def test_one_key_may_be_larger_than_a_document():
    value = "x" * (10 << 20)
    assert keys_of("a.json", f'{{"value": "{value}", "key": "a"}}') == {"a": value}


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        ("a.yaml", "l:\n- on: False\n  to:", '[{"on": false, "to": null}]'),
        ("a.yaml", "l: [TRUE, ~, Null, 'True', '']", '[true, null, null, "True", ""]'),
        ("a.yaml", "l: [+1, -.5, 1., 0x1F, 0o17, 1.10]", "[1, -0.5, 1.0, 31, 15, 1.10]"),
        ("a.yaml", "l: [!!int '5', !!str 5, {1: 1}]", '[5, "5", {"1": 1}]'),
        ("a.yaml", "l: [no, 010, 1_0, ., +, e1]", '["no", "010", "1_0", ".", "+", "e1"]'),
        ("a.toml", "l = [1_000, +1.10, 0b11, true, '1']", '[1000, 1.10, 3, true, "1"]'),
        ("a.toml", "l = [inf, 2026-01-02 03:04:05Z]", '["inf", "2026-01-02 03:04:05Z"]'),
        ("a.json", '{"l": [null, "", {"a": false}, 1.10]}', '[null, "", {"a": false}, 1.10]'),
    ],
)
def test_values_in_lists_keep_their_types(name, text, expected):
    assert keys_of(name, text, flatten=True) == {"l": expected}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("[1.2]\n3 = 0x4 # = 5\n'6=' = '= 7'", {"1/2/3": "0x4", "1/2/6=": "= 7"}),
        ('a = """\n"b" = 1""""\nc = \'\'\'\\e\'\'\'', {"a": '"b" = 1"', "c": "\\e"}),
        ("a = { # c\n 1 = 07:32,\n b = [\n2,\n],\n}", {"a/1": "07:32", "a/b": "[2]"}),
        (r'a = "\e\x41\\e"', {"a": "\x1bA\\e"}),
    ],
)
def test_toml_keeps_the_text_of_values_and_may_be_version_1_1(text, expected):
    assert keys_of("a.toml", text, kind="toml", flatten=True) == expected


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("a = {\nb = 1\n}\nc = 1.5x", "line 4"),
        ("a = 2026-13-01", "line 1"),
        ("a = {,}", "line 1"),
        pytest.param("a." * 100_000 + "a = 1", "nested more than", id="dots"),
    ],
)
def test_faulty_toml_is_rejected(text, reason):
    with pytest.raises(ImportFormatError, match=reason):
        keys_of("a.toml", text, kind="toml", flatten=True)


@pytest.mark.parametrize(
    ("levels", "node"),
    [
        (30, "[*a{0}, *a{0}]"),
        (30, "{{x: *a{0}, y: *a{0}}}"),
        (30, "{{<<: [*a{0}, *a{0}]}}"),
        (15, f"{{{{{'x' * 200}: *a{{0}}, {'y' * 200}: *a{{0}}}}}}"),
    ],
    ids=["lists", "mappings", "merges", "long names"],
)
def test_an_alias_bomb_is_rejected_before_it_is_expanded(levels, node, monkeypatch):
    monkeypatch.delattr(documents, "_Flattener")
    lines = [f"a{n + 1}: &a{n + 1} {node.format(n)}" for n in range(levels)]
    with pytest.raises(ImportFormatError, match="expands to more than 64 MiB"):
        keys_of("a.yaml", "\n".join(["a0: &a0 {x: x}", *lines]), flatten=True)

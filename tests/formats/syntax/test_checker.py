"""The syntax check on files as people write them, and which edits need a confirmation."""

import pytest

from anchor.formats.documents import convert_document
from anchor.formats.syntax.checker import Review, outline_of, review_edit
from anchor.formats.text import ImportFormatError

HELM = b"{{- if .Values.on }}\na: {{ .Values.a }}\n{{- end }}\n"
ALIASES = "a0: &a0 x\n" + "".join(f"a{n + 1}: &a{n + 1} [*a{n}, *a{n}]\n" for n in range(99))


def find_error(syntax, value):
    outline = outline_of(syntax, value)
    return outline.error or outline.repeated_key


def as_saved(text):
    windows = text.replace("\n", "\r\n")
    return [text.encode(), *map(windows.encode, ("utf-8", "utf-8-sig", "utf-16"))]


@pytest.mark.parametrize(
    ("syntax", "text"),
    [
        ("YAML", "a: !Ref b\nc: !If [d, !GetAtt e.f, !!set {}]\n"),
        ("YAML", "%YAML 1.2\n---\na: 1\n---\n- 2\n...\n"),
        ("YAML", "a: &a {b: 1}\nc:\n  <<: *a\n"),
        ("YAML", "a:\n  - b \t\n  - 10\xa0€\nc: |\n  d\n  \te\n  \xa0f\ng: '\xa0'\n"),
        ("YAML", "a: &a {b: 1}\nc:\n  <<: *a\n  <<: *a\n  b: 2\n"),
        ("YAML", "a: a\nb: [a, a, a, {a: 1}, {a: {a: 1}}]\nc: a\n---\na: 2\n"),
        ("YAML", "1: a\n'1': a\n!b 1: a\n[c]: a\n[d]: a\n"),
        ("JSON", r'{"a": {"b": "a"}, "b": ["}", "\"a\":", {"a": 1}]}'),
        ("YAML", "# only a comment"),
        pytest.param("YAML", ALIASES, id="aliases"),
        ("JSON", '{\n\t"é": [1e999, null]\n}\n'),
        ("TOML", "[a]\nb = {\n  c = 07:30,\n}\n"),
    ],
)
def test_valid_files_pass(syntax, text):
    assert [find_error(syntax, each) for each in as_saved(text)] == [None] * 4


@pytest.mark.parametrize(
    ("syntax", "text", "expected"),
    [
        ("JSON", '{\n  "é": 54x\n}', "line 2, column 10: Expecting ','"),
        ("YAML", "a: 1\né: b: c\n", "line 2, column 5: mapping values"),
        ("YAML", "a: 'b\nc: 1", "that starts on line 1"),
        ("YAML", "a: [1", "line 1, column 6"),
        ("YAML", "a: 10\xa0€\nb: c: d", "line 2, column 5: mapping values"),
        ("YAML", "é🙂: &b 1\n---\nc: *b\n", "line 3, column 4: found an alias"),
        ("YAML", "é: 1\nb: \x1b", "line 2, column 4: found the control character U+001B"),
        ("YAML", "é:\n\xa0\xa0b: 1\n", "line 2, column 1: found a no-break space"),
        ("YAML", "db:\n  é: &a [1]\nb: *a\n'db':\n", "4, column 1: this key is already on line 1"),
        ("YAML", "- a:\n  a:\n", "line 2, column 3: this key"),
        ("JSON", '[{"a": {},\n"\\u0061" : 2}]', "line 2, column 1: this key"),
        ("TOML", "[db]\n[db]\n", "line 2"),
        ("TOML", "a = 1\nb = [123456789, 54x]\n", "line 2, column 19"),
        ("TOML", "a = {\n  b = 1,\n  c = ?\n}\n", "line 3, column 7"),
        ("TOML", "a =\xa01\n", "line 1, column 4: found a no-break space"),
        ("TOML", "a = [1,\n", "line 1, column 8"),
    ],
)
def test_an_error_has_its_position(syntax, text, expected):
    for value in as_saved(text):
        assert expected in str(find_error(syntax, value))


@pytest.mark.parametrize(
    ("text", "line", "name"),
    [
        ("a:\n\tb: 1\n", 2, "tab"),
        ("a:\n  b: 1\n\tc: 2\n", 3, "tab"),
        ("a: |\n  b\n\tc\n", 3, "tab"),
        ("a:\xa01\n\nb: 2\n", 1, "no-break space"),
        ("a: 1\nb:\xa02\n# c\nd: 3\n", 2, "no-break space"),
        ("a: 1\nb:\xa02", 2, "no-break space"),
        ("a:\n  b: 1\n\xa0\xa0c: 2\n  d: 3\n", 3, "no-break space"),
        ("a:\n  - b\n  -\xa0c\n", 3, "no-break space"),
        ("a: 'b'\xa0\n", 1, "no-break space"),
    ],
)
def test_the_checker_and_import_name_an_invisible_character(text, line, name):
    error = find_error("YAML", text.encode())
    assert (error.line, name in error.message) == (line, True)
    with pytest.raises(ImportFormatError, match=f"line {line}: found a {name}"):
        list(convert_document("yaml", text, flatten=True))


@pytest.mark.parametrize(("syntax", "start"), [("JSON", b""), ("YAML", b""), ("TOML", b"a=")])
def test_a_value_that_is_too_deep_to_check_passes(syntax, start):
    assert find_error(syntax, start + b"[" * 999 + b"]" * 999) is None


@pytest.mark.parametrize(
    ("key", "previous", "value", "warning"),
    [
        ("app/A.YML", b"a: 1", b"a: [", "no longer valid YAML: line 1"),
        ("a.toml", b"a = 1", b"a = '\xe9'", "column 6: found a byte that is not UTF-8"),
        ("a.yaml", b"db: 1", b"db: 1\ndb: 2", "repeats a key: line 2"),
        ("a.json", b"", b'{"a": 1, "a": 2}', "repeats a key"),
        ("a.yaml", b"db: 1", b"./a.yaml", "single scalar"),
        ("a", b"[1]", b"null", "single scalar"),
        ("a.json", b"", b"{", "is not valid JSON"),
        ("a", b"[1]", b"[1", "no longer valid JSON"),
        ("a", b"54\n", b"54x\n", "no longer a number"),
        ("a", b"0.5", b"0,5", "no longer a number"),
        ("a", b"True", b"flase", "no longer true or false"),
        ("a.yaml", b"a: 1", b"\n", "now empty"),
    ],
)
def test_a_likely_mistake_needs_a_confirmation(key, previous, value, warning):
    assert warning in review_edit(key, previous, value).warning


@pytest.mark.parametrize(
    ("key", "previous", "value"),
    [
        ("a", b"54", b"-1.5e3\n"),
        ("a", b"true", b"FALSE"),
        ("a", b"10.0.0.1", b"db"),
        ("a.ini", b"[a]\nb=1", b"[a]\nb=2"),
        ("a.yaml", b"a: 1\na: 2", b"a: 1\na: 3"),
        ("a.yaml", b"one", b"two"),
        ("a.yaml", b"", b"one"),
        ("a.yaml", b"a: {b: 1}", b"a: b"),
        ("a.yaml", b"a: 1", b"---\n# a: 1\n"),
        ("a.yaml", b"a: 1", b"a: 1\n---\n"),
        ("json", b"", b"{"),
        ("a.json/owner", b"", b"{"),
        ("a.yaml.j2", b"a: 1", HELM),
        ("a.yaml", b'{"a": 1}', b"a: 1"),
    ],
)
def test_other_edits_need_none(key, previous, value):
    assert review_edit(key, previous, value) == Review()


@pytest.mark.parametrize(("key", "value"), [("a.yaml", HELM), ("a.json", b"// a\n{}")])
def test_a_file_that_never_parsed_needs_no_confirmation(key, value):
    review = review_edit(key, value, value + b"\n")
    assert (review.error.line, review.warning) == (1, None)

"""Each renderer against ``import`` and against the format's own reader."""

from __future__ import annotations

import io
import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest
import yaml
from hypothesis import example, given
from hypothesis import strategies as st

from anchor.agent.delivery.files import render, write_files
from anchor.agent.delivery.source import Input
from anchor.agent.delivery.target import DeliveryError
from anchor.cli.importer.readers import read_directory, read_source
from anchor.formats.json_exports import read_export
from anchor.formats.text import ImportFormatError
from anchor.formats.writers import format_of, typed_hint
from tests.support.programs.conda import require_package

AWKWARD = [
    *(
        "",
        "no",
        "05432",
        "1.10",
        "~",
        "null",
        "<<",
        "=",
        "2026-01-01",
        "- a",
        "? a",
        "a: b",
        "#---",
    ),
    *("$(echo x)", "`echo x`", "${HOME}", "~/x", "a:~", "it's $x `y` \\ \"", "\\", "\\u0041", "!x"),
    *(" a ", "a\n", "\n\n", "a\\\nb", "'\\\n", "a\r\nb", "\r", "'\n\r\n", "\n\ufeff", "\t\f\x1b"),
    *("é\x7f\x85\u2028\uffff😀", "a // b, }", "x" * 2000),
]
TEXT = st.text() | st.lists(st.sampled_from(AWKWARD), max_size=3).map("".join)
SAMPLE = {f"{text}.{number}": text for number, text in enumerate([*AWKWARD, "\0"])}
SAMPLE |= dict.fromkeys(AWKWARD, "name")
LOADERS = [yaml.SafeLoader, getattr(yaml, "CSafeLoader", yaml.SafeLoader)]


def keys_of(values):
    return Input(1, {b"app/": {os.fsencode(k): os.fsencode(v) for k, v in values.items()}})


def without_parents(values):
    return {k: v for k, v in values.items() if not any(n.startswith(f"{k}/") for n in values)}


def read_back(source):
    lines = b"".join(source.chunks).splitlines(keepends=True)
    return read_export(b"", filter(bytes.strip, lines)).keys


def imported(content, kind):
    return read_back(read_source(io.BytesIO(content), 1 << 20, kind=kind, flatten=True))


def flat(tree, prefix=""):
    if not isinstance(tree, dict):
        return {prefix[:-1]: tree}
    return {k: v for name in tree for k, v in flat(tree[name], prefix + name + "/").items()}


NAMES = st.lists(TEXT, min_size=1, max_size=3).map("/".join)


@given(st.dictionaries(NAMES, TEXT, max_size=5).map(without_parents))
@example(without_parents(SAMPLE))
@example({"a/" * 62 + "a": "deepest"})
def test_json_yaml_toml_and_properties_are_read_back_exactly(values):
    keys = keys_of(values)
    for kind in ("json", "yaml", "properties"):
        assert imported(render(kind, keys), kind) == keys.keys
    assert imported(render("toml", keys), "toml") == keys.without_folders().keys
    assert flat(json.loads(render("json", keys))) == values
    for loader in LOADERS:
        assert flat(yaml.load(render("yaml", keys), loader)) == values  # noqa: S506 - safe loaders


@given(TEXT.filter(lambda text: "\0" not in text))
def test_import_reads_env_back_exactly_or_refuses_a_line_ending(value):
    content = render("env", keys_of({"db/host": value, "z": "1"}))
    try:
        assert imported(content, "env-expand") == {b"DB_HOST": value.encode(), b"Z": b"1"}
    except ImportFormatError:
        if "\r" not in value:
            raise


PARTS = st.binary(min_size=1, max_size=9).map(os.fsdecode)
PARTS = PARTS.filter(lambda part: not {*part} & {"/", "\0"} and part[0] != ".")
PATHS = st.lists(PARTS, min_size=1, max_size=3).map("/".join)


@given(st.dictionaries(PATHS, st.binary().map(os.fsdecode), max_size=3).map(without_parents))
def test_import_reads_a_directory_back_exactly(values):
    with tempfile.TemporaryDirectory() as directory:
        write_files(Path(directory), render("dir", keys_of(values)))
        assert read_back(read_directory(Path(directory), 1 << 20)) == keys_of(values).keys


@pytest.mark.system
def test_sh_gets_the_exact_values(tmp_path):
    values = {f"V{number}": text for number, text in enumerate(AWKWARD)}
    (tmp_path / "app.env").write_bytes(render("env", keys_of(values)))
    script = ". ./app.env; printf '%s\\0' " + " ".join(f'"${name}"' for name in values)
    output = subprocess.check_output(["sh", "-c", script], cwd=tmp_path)
    assert output.decode().split("\0")[:-1] == AWKWARD


JAVA = """
public class Read {
    static String hex(Object text) throws Exception {
        return java.util.HexFormat.of().formatHex(((String) text).getBytes("UTF-8"));
    }
    public static void main(String[] arguments) throws Exception {
        var properties = new java.util.Properties();
        properties.load(System.in);
        for (var each : properties.entrySet())
            System.out.println(hex(each.getKey()) + " " + hex(each.getValue()));
    }
}
"""


@pytest.mark.system
def test_java_gets_the_exact_properties(tmp_path):
    java = "java" if shutil.which("javac") else require_package("openjdk=17") / "java"
    (tmp_path / "Read.java").write_text(JAVA)
    keys = keys_of(SAMPLE)
    command = [java, "Read.java"]
    output = subprocess.check_output(command, input=render("properties", keys), cwd=tmp_path)
    pairs = (map(bytes.fromhex, line.split(" ")) for line in output.decode().splitlines())
    assert dict(map(tuple, pairs)) == keys.keys


JSON_VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | TEXT
    | st.floats(allow_nan=False, allow_infinity=False),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(TEXT, inner, max_size=3),
    max_leaves=5,
)  # fmt: skip


@given(JSON_VALUES)
@example([1e30, {"x" * 2000: "😀", "<<": 1, "no": None}])
def test_typed_values_mean_the_same_in_json_and_yaml(value):
    keys = keys_of({"a": json.dumps(value, indent=1)})
    assert json.loads(render("json", keys, typed=True)) == {"a": value}
    for loader in LOADERS:
        assert yaml.load(render("yaml", keys, typed=True), loader) == {"a": value}  # noqa: S506


@pytest.mark.parametrize("text", ["no", "05432", "NaN", "[Infinity]", "", '"\\ud800"', "[" * 9999])
def test_typed_keeps_other_values_as_text(text):
    assert json.loads(render("json", keys_of({"a": text}), typed=True)) == {"a": text}


def test_typed_does_not_round_numbers():
    assert render("yaml", keys_of({"a/b": "1.10"}), typed=True) == b"a:\n  b: 1.10\n"


@pytest.mark.parametrize(
    ("kinds", "values"),
    [
        ("json yaml env properties", {"a": "secret\udcff"}),
        ("json yaml env properties", {"a\udcff": "secret"}),
        ("json yaml dir", {"a": "secret", "a-": "", "a/b/c": "secret"}),
        ("json yaml dir", {"a/" * 2000 + "a": ""}),
        ("env", {"a": "secret\0"}),
        *(("docker-env", {"a": f"secret{end}"}) for end in "\n\r\0"),
        ("env", {"db/host": "", "db-host": ""}),
        *(("env", {name: "secret"}) for name in ("", "1a", "é")),
        *(
            ("dir", {name: "secret"})
            for name in ("", "/a", "a/", "a//b", "../a", "a/./b", ".git/a", "a\0", "a" * 256)
        ),
    ],
)
def test_what_a_format_cannot_hold_is_an_error_that_names_the_key(kinds, values):
    for kind in kinds.split():
        with pytest.raises(DeliveryError, match=f"'app/{next(iter(values))[:1]}") as caught:
            render(kind, keys_of(values))
        assert "secret" not in str(caught.value)


@pytest.mark.parametrize("value", ["null", '[{"b": null}]'])
def test_null_in_toml_is_an_error_that_names_the_key(value):
    with pytest.raises(DeliveryError, match=r"'app/a' .* TOML has no null"):
        render("toml", keys_of({"a": value}), typed=True)


def test_docker_gets_values_without_quoting():
    assert render("docker-env", keys_of({"db/a": " it's $x # \\"})) == b"DB_A= it's $x # \\\n"


@pytest.mark.parametrize("kind", ["toml", "env", "dotenv", "docker-env", "dir"])
def test_stored_folders_of_consul_are_skipped(kind):
    keys = keys_of({"": "", "db/": "", "db/host": "", "unused/": ""})
    assert render(kind, keys) == render(kind, keys_of({"db/host": ""})) != render(kind, keys_of({}))


def test_stored_folders_are_written_as_in_0_5_unless_that_fails():
    keys = keys_of({"db/": "", "db/host": "a"})
    assert render("env", keys) == b"DB_=\nDB_HOST=a\n"
    assert render("yaml", keys) == b'db:\n  "": ""\n  host: "a"\n'
    assert render("yaml", keys_of({"db": "a", "db/": ""})) == b'db: "a"\n'


def test_import_skips_the_folders_of_consul():
    values = {"c/": None, "c/db/": "", "c/db/host": "", "c/data/": "eA=="}
    export = json.dumps([{"key": k, "flags": 0, "value": v} for k, v in values.items()])
    assert imported(export.encode(), "") == {b"c/db/host": b"", b"c/data/": b"x"}


def test_typed_is_mentioned_only_where_it_would_write_a_list():
    assert "'app/b'" in typed_hint("yaml", keys_of({"a": "1", "b": "[1]"}))
    assert typed_hint("yaml", keys_of({"a": "[::1]"})) is None
    assert typed_hint("env", keys_of({"b": "[1]"})) is None


def test_a_later_prefix_overrides_a_variable_that_it_spells_differently():
    keys = Input(1, {b"common/": {b"db/host": b"a"}, b"app/": {b"DB_HOST": b"b"}})
    assert render("env", keys) == b"DB_HOST=b\n"


def test_the_name_implies_the_format():
    names = {"a.YML": "yaml", "a.json/": "dir", "json": None, "a.dotenv": None}
    names |= dict.fromkeys(("x/.env", ".env.local", "a.env"), "dotenv")
    assert {name: format_of(name) for name in names} == names

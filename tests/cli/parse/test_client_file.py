"""A client's settings in the file that ``--config`` or ``ANCHOR_CLIENT_CONFIG`` names."""

from __future__ import annotations

import pytest

from anchor.cli.parse.actions import DEFAULT_ENDPOINTS
from anchor.client.encryption import new_key_pair
from tests.support.cli.parse import node, plan, usage_errors

PRODUCTION = {
    "ANCHOR_ENDPOINTS": "production:1",
    "ANCHOR_CA": "/production.crt",
    "ANCHOR_TOKEN": "hunter2",
    "ANCHOR_TOKEN_FILE": "/production.token",
    "ANCHOR_IDENTITY": "/production.txt",
}


@pytest.fixture
def file(tmp_path):
    path = tmp_path / "staging.toml"
    path.write_text(
        'endpoints = ["a:1", "b:2"]\nca = "ca.crt"\ntoken_file = "/token"\nidentity = "key.txt"\n'
        'timeout = "3s"\nconsistency = "stale"\n'
    )
    return path


@pytest.mark.parametrize("line", ["get k", "put k v", "dashboard", "snapshot save f.backup"])
def test_file_switches_all_settings_together(file, line):
    parsed = plan(line, ANCHOR_CLIENT_CONFIG=str(file))
    assert parsed == plan(f"{line} --config {file}", ANCHOR_CLIENT_CONFIG="/other", **PRODUCTION)
    assert not parsed.warnings
    parsed = getattr(parsed, "source", parsed)
    assert parsed.endpoints == ("a:1", "b:2")
    assert dict(parsed.variables) == {
        "ANCHOR_CLIENT_CONFIG": "",
        "ANCHOR_ENDPOINTS": "a:1,b:2",
        "ANCHOR_CA": str(file.parent / "ca.crt"),
        "ANCHOR_TOKEN": "",
        "ANCHOR_TOKEN_FILE": "/token",
        "ANCHOR_IDENTITY": str(file.parent / "key.txt"),
    }


def test_consistency_applies_only_to_reads(file):
    read, write = (plan(f"{line} --config {file}") for line in ("get k", "put k v"))
    assert (read.consistency, write.consistency) == ("stale", "linearizable")
    assert read.timeout_ms == write.timeout_ms == 3000


def test_flags_override_the_file_also_for_a_child_process(file):
    environ = {"ANCHOR_CLIENT_CONFIG": str(file)}
    parent = plan("lock l --endpoints c:3 --ca /ca -- true", **environ)
    for parsed in (parent, plan("get k", **environ | dict(parent.variables))):
        assert parsed.endpoints == ("c:3",)
        assert {("ANCHOR_CA", "/ca"), ("ANCHOR_TOKEN_FILE", "/token")} <= {*parsed.variables}


@pytest.mark.parametrize(("name", "value"), PRODUCTION.items())
def test_variable_that_contradicts_the_inherited_file_is_an_error(file, name, value):
    (line,) = usage_errors("del k", ANCHOR_CLIENT_CONFIG=str(file), **{name: value})
    assert line.startswith(f"{name} contradicts ANCHOR_CLIENT_CONFIG=")
    assert value not in line


def test_variables_may_repeat_or_complete_the_file(file):
    file.write_text('endpoints = "production:1"\nca = "/production.crt"\n')
    parsed = plan("get k", ANCHOR_CLIENT_CONFIG=str(file), **PRODUCTION)
    assert (PRODUCTION | dict(parsed.variables)).items() >= PRODUCTION.items()


@pytest.mark.parametrize(
    ("content", "error"),
    [
        (None, "cannot read the file"),
        ('endpoint = "a:1"', "did you mean endpoints?"),
        ("port = 7001", "port: unknown setting"),
        ("ca = 1", "must be a string"),
        ('token = "hunter2"', "did you mean token-file?"),
        ("token = hunter2", "put the value of token in quotes"),
        ("endpoints = https://me:hunter2@a:1", "in quotes"),
        ("identity = AGE-SECRET-KEY-1hunter2", "in quotes"),
    ],
)
def test_unusable_file_is_an_error_that_quotes_no_secret(tmp_path, content, error):
    path = tmp_path / "a.toml"
    if content:
        path.write_text(content)
    (line,) = usage_errors("get k", ANCHOR_CLIENT_CONFIG=str(path))
    assert error in line
    assert "hunter2" not in line


def test_nodes_and_clients_ignore_each_others_variable(file):
    assert plan("get k", ANCHOR_CONFIG=str(file)).endpoints == DEFAULT_ENDPOINTS
    assert node("--id a", ANCHOR_CLIENT_CONFIG=str(file)) == node("--id a")


def test_node_file_replaces_the_inherited_file_and_is_optional_with_endpoints(file, tmp_path):
    path = tmp_path / "node.toml"
    assert plan(f"get k --config {path} --endpoints c:3") == plan("get k --endpoints c:3")
    path.write_text("http-port = 5")
    parsed = plan(f"get k --config {path}", ANCHOR_CLIENT_CONFIG=str(file))
    assert parsed.variables == (("ANCHOR_CLIENT_CONFIG", ""), ("ANCHOR_ENDPOINTS", "localhost:5"))


def test_recipients_apply_only_where_they_are_required(file):
    file.write_text('recipients-file = "team.txt"')
    config, ours, theirs = f"--config {file}", new_key_pair()[1], new_key_pair()[1]
    for line in ("put k v", "import f", "edit k", "get k"):  # although the file is missing
        assert not plan(f"{line} {config}").recipients
    (error,) = usage_errors(f"reencrypt a/ {config}")
    assert "team.txt: cannot read it" in error
    assert plan(f"reencrypt a/ {config} --recipient {theirs}").recipients == {theirs}
    (file.parent / "team.txt").write_text(ours)
    assert plan("reencrypt a/", ANCHOR_CLIENT_CONFIG=str(file)).recipients == {ours}
    assert not plan(f"put k v {config}").recipients


def test_token_command_overrides_the_other_tokens(file):
    expected = {"ANCHOR_TOKEN": "", "ANCHOR_TOKEN_FILE": "", "ANCHOR_TOKEN_COMMAND": "login"}
    other = file.with_name("other.toml")
    other.write_text('token-command = "login"\n')
    for flags in (
        "--token-command login",
        f"--token-command login --config {file}",
        f"--config {other}",
    ):
        assert dict(plan(f"get k {flags}", **PRODUCTION).variables).items() >= expected.items()
    variables = dict(plan(f"get k --config {other} --token-file /t", **PRODUCTION).variables)
    assert (variables["ANCHOR_TOKEN_FILE"], variables.get("ANCHOR_TOKEN_COMMAND")) == ("/t", None)
    lines = usage_errors("get k", ANCHOR_CLIENT_CONFIG=str(other), **PRODUCTION)
    assert lines[1].startswith("ANCHOR_TOKEN_FILE contradicts")
    (line,) = usage_errors("get k --token-file /t --token-command login")
    assert line == "give either token-file or token-command, not both"

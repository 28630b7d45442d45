"""The witness on the command line and in the HTTP API, without a cluster."""

import json
from pathlib import Path

import pytest

from anchor.cli.commands.installation import install
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import UsageErrors
from anchor.cli.parse.parser import read_local
from anchor.cli.serve.local_cluster import not_ready_reason
from tests.support.api.secured_app import SecuredApp
from tests.support.api.stores import running_store


@pytest.fixture
def store():
    with running_store() as running:
        yield running


def parse(*words, **environ):
    return parse_command_line(words, environ, "anchor")


@pytest.mark.parametrize(
    "location",
    ["s3://bucket/anchor-witness", "/mnt/nas/anchor-witness", "https://hq:8001/witness/shop-17"],
)
def test_location_comes_from_a_flag_a_variable_or_the_file(location, tmp_path):
    node = ("--id", "a", "--bootstrap-expect", "2", "--peers", "localhost:7001,localhost:7002")
    (tmp_path / "a.toml").write_text(f'witness = "{location}"')
    for plan in (
        parse(*node, "--witness", location),
        parse(*node, ANCHOR_WITNESS=location),
        parse(*node, "--config", str(tmp_path / "a.toml")),
    ):
        assert (plan.settings.witness, plan.warnings) == (location, ())


def test_relative_directory_is_installed_as_an_absolute_one(tmp_path):
    words = ["install", "--id=a", "--witness=nas/../w"]
    plan = install.parse(read_local("install", words, {}, "anchor"), tmp_path / "none")
    assert plan.changes["witness"] == plan.settings.witness == str(Path.cwd() / "w")


@pytest.mark.parametrize("command", [("--id=a", "--witness"), ("witness", "set")])
@pytest.mark.parametrize(
    "text", ["", "hq:8001/w", "s3:/bucket/w", "https://a:secret@hq/w", "https://hq/w?token=secret"]
)
def test_invalid_location_is_a_usage_error_without_secrets(command, text):
    plan = parse(*command, text)
    assert isinstance(plan, UsageErrors)
    assert "secret" not in str(plan.lines)


def test_subcommands_need_an_absolute_path_and_wait_for_the_change():
    assert "absolute" in parse("witness", "set", "nas/w").lines[0]
    plan = parse("witness", "set", "/nas/w", "--force")
    assert (plan.operands, plan.switches, plan.timeout_ms) == (("/nas/w",), {"--force"}, 35_000)
    assert parse("witness").subcommand == "witness status"
    assert "witness set" in parse("witness", "add", "/nas/w").lines[0]


def test_local_cluster_is_not_ready_while_its_witness_is_pending():
    witness = {"state": "pending", "error": "no mount", "location": "/w"}
    status = {"leader_id": "a", "role": "leader", "peers": [], "witness": witness}
    assert not_ready_reason({"a": status}) == "a is waiting for the witness: no mount"


def test_changes_are_validated_and_audited_without_secrets(store):
    app = SecuredApp(store)
    for location, status in (
        ("/nas//w/", 200),
        ("w", 400),
        (1, 400),
        ("/\ud800", 400),
        ("https://a:secret@hq/w", 400),
        ("https://hq/w?token=secret", 400),
    ):
        response = app.request("admin", "PUT", "/witness", json.dumps({"location": location}))
        assert (response.status_code, "secret" in response.text) == (status, False)
    assert app.request("admin", "PUT", "/witness").status_code == 400
    assert app.request("admin", "POST", "/witness/reset", '{"force": true}').status_code == 200
    changes = [call[1:4] for call in app.store.calls if call[0] == "change_witness"]
    assert changes == [("set", "/nas/w", False), ("reset", "", True)]
    audit = [event.message for event in app.store.admin.events.after(0) if event.kind == "audit"]
    assert len(audit) == 8
    assert 'PUT /witness {"location": "/nas//w/"}: 200' in audit[0]
    assert "secret" not in str(audit)

"""``--prefix`` on ``export``, ``get`` and ``del``, and refused imports, against a real node."""

from __future__ import annotations

import json
import re

import pytest

from anchor.cli.commands.load_save.exports import PrefixDetector
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import UsageErrors
from anchor.client import Client
from tests.support.cli.processes import on_terminal, run
from tests.support.client.fakes import FakeNode, json_reply
from tests.support.cluster.processes import running_cluster

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1) as cluster:
        yield f"127.0.0.1:{cluster.nodes[0].http_port}"


@pytest.fixture(autouse=True)
def client(endpoint):
    with Client(endpoint) as connected:
        connected.delete_prefix("app")
        for key, value in {"app/a": "1\x1b[2J\n", b"app/\xff": b"\xfe", "apple/x": "3"}.items():
            connected.put(key, value)
        yield connected


@pytest.fixture
def anchor(endpoint, tmp_path):
    return lambda *words, **options: run(*words, "--endpoints", endpoint, cwd=tmp_path, **options)


@pytest.mark.parametrize("name", ["app/", "/", "app/*", "app*", "app:", ".", "app/..", ""])
def test_prefix_is_not_accepted_as_an_output_file(name):
    plan = parse_command_line(["export", name], {}, "anchor")
    assert "export --prefix" in plan.lines[0]
    assert isinstance(parse_command_line(["snapshot", "save", name], {}, "anchor"), UsageErrors)


def test_export_refuses_a_directory_and_a_path_without_one(anchor, tmp_path):
    (tmp_path / "here").mkdir()
    for name in ("here", "app/config"):
        result = anchor("export", name)
        assert result.returncode == 1
        assert f"export --prefix {name} ".encode() in result.stderr
    assert [path.name for path in tmp_path.rglob("*")] == ["here"]


def test_file_named_like_keys_is_refused_on_a_terminal_only(anchor, endpoint, tmp_path):
    code, shown = on_terminal(endpoint, tmp_path, "export", "app")
    assert (code, list(tmp_path.iterdir())) == (1, [])
    assert "export --prefix app/ " in shown
    result = anchor("export", "app")
    assert (result.returncode, result.stdout) == (0, b"app: 3 keys\n")
    assert result.stderr.startswith(b"anchor: warning: exporting all keys to app")
    assert anchor("export", "appl").stderr == anchor("export", "apple", "--prefix=").stderr == b""


def test_key_named_like_the_file_is_found_across_chunks(capsys):
    detector = PrefixDetector("no-such-file", None)
    for byte in b'{"key":"no-such-file/a","value":""}\n' * 2:
        detector.inspect(bytes([byte]))
    assert capsys.readouterr().err.count("warning") == 1


def test_get_and_export_print_the_same_lines_for_a_prefix(anchor, client):
    exported = anchor("export", "--prefix", "app/").stdout
    assert [json.loads(line)["key"] for line in exported.splitlines()] == ["app/a", "YXBwL/8="]
    assert anchor("get", "--prefix", "app/").stdout == exported
    assert anchor("export", "--prefix", b"app/\xff", "f").stdout == b"f: 1 key\n"
    before = str(client.keys().revision)
    client.put("app/lease", "1", ttl=600)
    assert anchor("get", "app/", "--prefix").stdout.count(b"\n") == 3
    assert anchor("get", "app/", "--prefix", "--revision", before).stdout == exported


def test_get_prefix_escapes_on_a_terminal(endpoint, tmp_path):
    shown = "app/a  1\\x1b[2J\\n\r\napp/\\xff  \\xfe\r\n"
    assert on_terminal(endpoint, tmp_path, "get", "--prefix", "app/") == (0, shown)


def test_dry_run_lists_the_keys_and_the_result_names_the_revision(anchor, client):
    before = client.keys()
    result = anchor("del", "--prefix", "app", "--dry-run")
    assert result.stdout == b"app/a\napp/\xff\napple/x\n"
    assert result.stderr == b"dry run: 3 keys would be deleted\n"
    assert anchor("del", "app/a", "--dry-run").stdout == b"app/a\n"
    assert anchor("del", "app", "--dry-run").stdout == b""
    assert client.keys().revision == before.revision
    result = anchor("del", "--prefix", "app/")
    assert result.stdout == b"2 keys are deleted at revision %d\n" % (before.revision + 1)
    anchor("export", "--prefix", "app/", "--revision", str(before.revision), "undo")
    anchor("import", "undo")
    assert client.get(b"app/\xff") == b"\xfe"


def test_deletion_in_batches_names_its_first_and_last_revision():
    batches = [{"deleted": 2, "revision": 7, "next": "b"}, {"deleted": 1, "revision": 9}]
    with FakeNode([json_reply(batch) for batch in batches]) as node:
        result = run("del", "--prefix", "old/", "--endpoints", node.endpoint)
    assert result.stdout == b"3 keys are deleted from revision 7 to revision 9\n"
    expected = rf" undo 7-9 --prefix=old/ --run=\w+ --endpoints={node.endpoint}\n$"
    assert re.search(expected, result.stderr.decode())


def test_refused_import_from_a_pipe_writes_nothing_if_the_cause_comes_last(anchor, client):
    before = client.keys().revision
    kvs = [{"key": "YXBwL2E=", "value": "QUFB" * 100_000}] * 8  # several blocks
    result = anchor("import", "-", stdin=json.dumps({"kvs": kvs, "more": True}).encode())
    assert (result.returncode, client.keys().revision) == (1, before)
    assert b"incomplete" in result.stderr


def test_value_above_the_nodes_limit_is_found_before_anything_is_written(anchor, client, tmp_path):
    for size, code in ((2 << 20, 1), (5 << 18, 0)):
        (tmp_path / "f").write_text(f"app/first=1\napp/large={'x' * size}\n")
        result = anchor("import", "f")
        assert result.returncode == code
        assert (b"line 2: " in result.stderr) == (client.get("app/first") is None) == bool(code)


def test_keys_only_export_overwrites_values_only_with_the_flag(anchor, client, tmp_path):
    (tmp_path / "f").write_text('{"header": {}, "kvs": [{"key": "YXBwbGUveA=="}], "count": 1}')
    assert (anchor("import", "f").returncode, client.get("apple/x")) == (1, b"3")
    assert anchor("import", "f", "--allow-empty-values").stdout == b"1 element is done\n"
    assert client.get("apple/x") == b""


@pytest.mark.parametrize(
    "command", ["get --prefix", "del --prefix", "watch --prefix", "export --prefix", "ls"]
)
def test_a_prefix_with_a_wildcard_gets_a_warning(command):
    (warning,) = parse_command_line([*command.split(), "app/*"], {}, "anchor").warnings
    assert warning.endswith("a prefix needs none: 'app/'")
    assert not parse_command_line([*command.split(), "app/"], {}, "anchor").warnings

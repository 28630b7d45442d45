"""``export --format`` against a real node."""

from __future__ import annotations

import json

import pytest

from anchor.cli.parse import parse_command_line
from anchor.client import Client
from tests.support.cli.processes import run
from tests.support.cluster.processes import running_cluster
from tests.support.ports import free_ports

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1) as cluster:
        address = f"127.0.0.1:{cluster.nodes[0].http_port}"
        with Client(address) as client:
            client.put("app/db/port", "05432")
            client.put("app/pool", "5")
            client.put("app/expiring", "x", ttl=3600)
            client.put("bad/a", "1")
            client.put(b"bad/b", b"\xff")
        yield address


@pytest.fixture
def anchor(endpoint, tmp_path):
    return lambda line: run(*line.split(), "--endpoints", endpoint, cwd=tmp_path)


def test_a_typed_import_over_older_keys_returns_with_a_changed_value(anchor, tmp_path):
    document = {"port": 80, "version": "1.10", "hosts": ["a"], "labels": {"a.org/team": "web"}}
    (tmp_path / "a.json").write_text(json.dumps(document))
    load, save = "import a.json --prefix doc/ --flatten", "export --prefix doc/ --format json"
    anchor(load)
    assert anchor(save).stderr.count(b"--typed") == 1
    assert b"such as doc/labels/a.org/team" in anchor(f"{load} --typed").stderr
    anchor(f"{load} --typed --prune --yes")
    anchor("put doc/port 81")
    result = anchor(f"{save} --typed")
    assert (json.loads(result.stdout), result.stderr) == (document | {"port": 81}, b"")


def test_typed_strings_are_decoded_once_for_a_template_a_command_and_its_cache(endpoint, tmp_path):
    def typed(subcommand, *words):
        return run(subcommand, "--endpoints", endpoint, "--typed", *words, cwd=tmp_path).stdout

    expected, command = b'123456\n"a"\n', ("pin/", "--cache=cache", "--", "printenv", "A", "B")
    (tmp_path / "t").write_text("{{ keys.a }}\n{{ keys.b }}\n")
    with Client(endpoint) as client:
        client.put("pin/a", json.dumps("123456"))
        client.put("pin/b", json.dumps('"a"'))
    assert typed("sync", "pin/", "--template=t", "--to=-", "--once") == expected
    assert typed("exec", *command) == expected
    offline = f"--endpoints=127.0.0.1:{free_ports(1)[0]}"
    assert run("exec", offline, "--typed", *command, cwd=tmp_path).stdout == expected
    untyped = run("exec", "--endpoints", endpoint, *command, cwd=tmp_path)
    assert b"--typed was added or removed" in untyped.stderr
    assert untyped.stdout.startswith(b'"123456"\n')


def test_standard_output_gets_the_keys_of_one_revision_that_do_not_expire(anchor, endpoint):
    result = anchor("export --prefix app/ --format json --typed")
    assert json.loads(result.stdout) == {"db": {"port": "05432"}, "pool": 5}
    with Client(endpoint) as client:
        client.put("old/a", "1")
        revision = client.items("old/").revision
        client.put("old/a", "2")
    assert anchor(f"export --prefix old/ --format env --revision {revision}").stdout == b"A=1\n"


@pytest.mark.parametrize(("kind", "name"), [("yaml", "app.yaml"), ("dir", "app/")])
def test_import_restores_a_private_export(anchor, tmp_path, kind, name):
    result = anchor(f"export --prefix app/ --format {kind} {name}")
    assert result.stdout == f"{name}: 2 keys\n".encode()
    assert not (tmp_path / name).stat().st_mode & 0o077
    anchor(f"import --prefix {kind}/ {name} {'--flatten' * (kind == 'yaml')}")
    copy = anchor(f"export --prefix {kind}/ --format properties")
    assert copy.stdout == b"db/port=05432\npool=5\n"


def test_nothing_is_written_if_a_key_cannot_be_held(anchor, tmp_path):
    (tmp_path / "app.env").write_text("old")
    for name in ("app.env", "new.env", ""):
        result = anchor(f"export --prefix bad/ --format env {name}")
        assert (result.returncode, result.stdout) == (1, b"")
        assert b"'bad/b'" in result.stderr
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"app.env": "old"}


def test_a_directory_keeps_its_other_files(anchor, tmp_path):
    for name in ("a", "mine"):
        (tmp_path / name).write_bytes(b"old")
    assert anchor("export --prefix bad/ --format dir .").returncode == 0
    files = {path.name: path.read_bytes() for path in tmp_path.iterdir()}
    assert files == {"a": b"1", "b": b"\xff", "mine": b"old"}


@pytest.mark.parametrize("obstacle", ["link", "directory", "file"])
def test_an_obstacle_in_a_directory_stops_the_whole_export(anchor, tmp_path, obstacle):
    (out := tmp_path / "out").mkdir()
    if obstacle == "link":
        (out / "db").symlink_to(tmp_path)
    elif obstacle == "directory":
        (out / "pool").mkdir()
    else:
        (out / "db").touch()
    result = anchor("export --prefix app/ --format dir out")
    assert result.returncode == 1
    assert b"cannot write" in result.stderr
    assert (len([*tmp_path.iterdir()]), len([*out.iterdir()])) == (1, 1)


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("--prefix app --format json", "write --prefix app/"),
        ("--typed", "requires --format"),
        ("--format dir", "name a directory"),
        ("--format json app/", "export --prefix app/"),
    ],
)
def test_usage_errors(line, advice):
    assert advice in parse_command_line(["export", *line.split()], {}, "anchor").lines[0]

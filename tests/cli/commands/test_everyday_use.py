"""Everyday mistakes get a warning or a question, while standard output and exit codes stay."""

import json
import os
import pty
import subprocess
from itertools import count

import pytest

from anchor.client import Client
from anchor.client.http.responses import bytes_of
from tests.support.cli.processes import COMMAND, environment, read_until, run
from tests.support.cluster.processes import running_cluster

pytestmark = pytest.mark.system

_numbers = count()


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1) as cluster:
        yield cluster.leader().url


@pytest.fixture
def client(endpoint):
    with Client(endpoint) as connected:
        yield connected


@pytest.fixture
def app(client):
    """A prefix of its own, with a permanent and an expiring key."""
    prefix = f"app{next(_numbers)}/"
    client.put(f"{prefix}name", '{"a": 1}')
    client.put(f"{prefix}alive", "1", ttl=600)
    return prefix


@pytest.fixture
def anchor(endpoint):
    def call(*words, **environ):
        done = run(*map(str, words), ANCHOR_ENDPOINTS=endpoint, **environ)
        return done.returncode, done.stdout.decode(), done.stderr.decode()

    return call


def answering(answer, endpoint, *words, **environ):
    """Run the program on a terminal at which the answer has been typed. Return its exit code."""
    terminal, child = pty.openpty()
    try:
        os.write(terminal, answer)
        variables = environment(ANCHOR_ENDPOINTS=endpoint, **environ)
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), child)
        code = subprocess.call([*COMMAND, *map(str, words)], env=variables, timeout=60, **streams)
        read_until(terminal, "[y/N]")
        return code
    finally:
        os.close(terminal), os.close(child)


def test_put_fails_if_the_value_is_missing(anchor, client, app):
    code, out, err = anchor("put", f"{app}a=b")
    assert (code, out, client.get(f"{app}a=b")) == (1, "", None)
    assert f"nothing was written; did you mean put {app}a b?" in err


@pytest.mark.parametrize("flags", [(), ("--timeout=30s",)])
def test_a_prefix_that_is_used_as_a_key_gets_a_hint(anchor, client, app, flags):
    code, out, err = anchor("del", app, *flags)
    assert (code, out, len(client.keys(app).entries)) == (0, "OK\n", 2)
    assert "nothing was deleted" in err
    assert f"del --prefix {app}" in err
    code, out, err = anchor("get", app[:-1], *flags)
    assert (code, out, f"get --prefix {app} --endpoints=" in err) == (3, "", True)
    assert "--prefix" not in anchor("get", f"{app}none", *flags)[2]
    assert anchor("del", f"{app}name", *flags) == (0, "OK\n", "")


def first_line(stream, endpoint, *words):
    variables = environment(ANCHOR_ENDPOINTS=endpoint)
    with subprocess.Popen(
        [*COMMAND, *words], env=variables, **{stream: subprocess.PIPE}
    ) as process:
        try:
            return getattr(process, stream).readline().decode()
        finally:
            process.kill()


def test_watch_suggests_a_prefix_and_starts_at_an_age(endpoint, app):
    assert f"watch --prefix {app}" in first_line("stderr", endpoint, "watch", app)
    line = first_line("stdout", endpoint, "watch", "--prefix", app, "--since", "10m")
    assert json.loads(line)["key"] == f"{app}name"


def test_export_warns_of_the_format_and_counts_expiring_keys(anchor, app, tmp_path):
    code, _, err = anchor("export", "--prefix", app, tmp_path / "out.csv")
    assert (code, "export writes JSON lines" in err) == (0, True)
    assert "skipped 1 key with a TTL or lease" in err
    assert anchor("export", "--prefix", app, tmp_path / "out.csv")[0] == 0  # a nightly job


@pytest.mark.parametrize(
    ("name", "text", "advice"),
    [("app.env", "A=1\n", "--format"), ("app.env", "", "--format"), ("a.json", "{}", "remove it")],
)
def test_json_lines_replace_no_other_kind_of_file(anchor, app, tmp_path, name, text, advice):
    (file := tmp_path / name).write_text(text)
    code, _, err = anchor("export", "--prefix", app, file)
    assert (code, advice in err, file.read_text()) == (1, True, text)


@pytest.mark.parametrize("flags", [(), ("--format=json",), ("--format=env",)])
def test_an_export_without_keys_empties_a_file_only_on_request(anchor, app, tmp_path, flags):
    file, nothing = tmp_path / "out", ("export", "--prefix=typo/", *flags)
    assert [anchor(*nothing, *to)[0] for to in ([], [file], [file])] == [0, 0, 0]
    empty = file.read_text()
    assert anchor("export", "--prefix", app, file, *flags)[0] == 0
    good = file.read_text()
    code, _, err = anchor(*nothing, file)
    assert (code, "'typo/'" in err, "--allow-empty" in err) == (1, True, True)
    assert file.read_text() == good != empty
    assert (anchor(*nothing, file, "--allow-empty")[0], file.read_text()) == (0, empty)


@pytest.mark.parametrize("text", ["A=1\n", '{"key": "abc", "region": "eu"}\n'])
def test_export_asks_before_it_replaces_another_kind_of_file(endpoint, app, tmp_path, text):
    (file := tmp_path / "settings").write_text(text)
    assert answering(b"n\n", endpoint, "export", "--prefix", app, file) == 1
    assert file.read_text() == text
    assert answering(b"y\n", endpoint, "export", "--prefix", app, file) == 0
    assert json.loads(file.read_text())["key"] == f"{app}name"


def test_get_json_has_the_revision_for_a_conditional_put(anchor, client, app):
    key = f"{app}new"
    assert anchor("put", key, "1", "--if-absent", "--ttl", "1d2h")[0] == 0
    assert anchor("put", key, "2", "--if-absent")[0] == 4
    entry = json.loads(anchor("get", key, "--json")[1])
    assert (entry["key"], entry["value"], entry["ends"]["ttl_seconds"]) == (key, "1", 26 * 3600)
    assert anchor("put", key, "3", "--if-revision", entry["mod_revision"])[0] == 0
    assert anchor("put", key, "4", "--if-revision", entry["mod_revision"])[0] == 4
    assert client.get(key) == b"3"
    lines = anchor("get", "--prefix", app, "--json")[1].splitlines()
    assert [json.loads(each)["version"] for each in lines] == [1, 1, 2]


def test_ls_json_has_keys_and_revisions_but_no_values(anchor, client, app):
    keys = [f"{app}z\n".encode(), f"{app}z".encode() + b"\xff"]
    revisions = [client.put(key, "hidden").revision for key in keys]
    code, out, _ = anchor("ls", f"{app}z", "--json")
    entries = [json.loads(line) for line in out.splitlines()]
    assert (code, "hidden" in out) == (0, False)
    assert [bytes_of(each["key"], each["key_encoding"]) for each in entries] == keys
    assert [each["mod_revision"] for each in entries] == revisions
    assert anchor("ls", f"{app}z", "--json", "--rev", revisions[0])[1].count("\n") == 1
    assert anchor("ls", f"{app}none", "--json")[:2] == (0, "")


def test_edit_asks_before_it_saves_broken_json(endpoint, client, app, tmp_path):
    editor = {"VISUAL": "sed -i s/}//", "TMPDIR": str(tmp_path)}
    assert answering(b"n\n", endpoint, "edit", f"{app}name", **editor) == 1
    assert client.get(f"{app}name") == b'{"a": 1}'
    assert answering(b"y\n", endpoint, "edit", f"{app}name", **editor) == 0
    assert client.get(f"{app}name") == b'{"a": 1'


def test_a_point_before_the_first_write_says_that_the_cluster_is_younger(anchor, app):
    code, _, err = anchor("revert", app, "--to", "1h30m", "--yes")
    assert (code, "the cluster is younger" in err, "compacted" in err) == (1, True, False)


def test_log_can_hide_expiring_keys(anchor, client, app):
    client.delete(f"{app}alive")
    lines = anchor("log", app, "--no-expiring", "--json")[1].splitlines()
    assert [json.loads(each)["key"] for each in lines] == [f"{app}name"]
    assert anchor("log", app, "--json")[1].count("\n") == 3

"""Inputs with which ``import`` or ``kv put`` would succeed, and leave the wrong keys."""

import json
import os
import random
import sys
from base64 import b64encode
from contextlib import contextmanager

import pytest

from anchor.cli.planned_writes import stored_names
from anchor.client import internal
from anchor.client.encryption import encrypt
from tests.cli.planned_writes.keys import load, state
from tests.support.backup.location_keys import new_identity
from tests.support.cli.processes import run

pytestmark = pytest.mark.system

PRUNE = "--prune", "--yes"
SEED = int(os.environ.get("TEST_SEED", "0"))


@pytest.fixture
def file(tmp_path):
    def write(name, text):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
        return tmp_path / name

    return write


@contextmanager
def pipe(content):
    """Yield the name that a shell gives to ``<(...)``."""
    read_end, write_end = os.pipe()
    os.write(write_end, content)
    os.close(write_end)
    with os.fdopen(read_end):
        yield f"/dev/fd/{read_end}"


# Secrets


@pytest.fixture
def secret(tmp_path):
    recipient = new_identity(tmp_path / "identity")
    return lambda text: encrypt(text, [recipient])


@pytest.fixture
def restore(anchor, client, app, secret, tmp_path):
    """Imports an earlier export of the prefix, whose setting has changed since."""
    client.put(f"{app}password", secret(b"right"))
    client.put(f"{app}pool", "1")
    assert anchor("export", tmp_path / "export", "--prefix", app).code == 0
    client.put(f"{app}pool", "2")
    words = "import", tmp_path / "export", "--strip-prefix", app, "--prefix", app
    return lambda *flags: anchor(*words, *flags)


@pytest.mark.parametrize(("name", "flags"), [("password", ()), ("added", PRUNE)])
def test_a_restore_asks_about_a_secret_that_differs(client, app, secret, restore, name, flags):
    exported = state(client, app) | {b"pool": b"1"}
    client.put(app + name, secret(b"wrong"))
    before = state(client, app)
    asked = restore(*flags)
    assert (asked.code, state(client, app)) == (4, before)
    assert all(each in asked.err for each in (app + name, "--secrets keep", "--secrets replace"))
    assert restore(*flags, "--secrets=keep").code == 0
    assert state(client, app) == before | {b"pool": b"1"}
    assert (restore(*flags, "--secrets=replace").code, state(client, app)) == (0, exported)


def test_a_restore_that_changes_no_secret_asks_nothing(client, app, secret, restore):
    client.put(f"{app}added", secret(b"stays"))
    assert (restore().code, client.get(f"{app}pool")) == (0, b"1")


def test_a_secret_that_was_only_encrypted_again_is_no_drift(client, app, secret, restore, tmp_path):
    assert restore().code == 0
    flags = "--dry-run", "--exit-code", "--identity", tmp_path / "identity"
    client.put(f"{app}password", secret(b"right"))
    assert restore(*flags).code == 0
    client.put(f"{app}password", secret(b"wrong"))
    assert (restore(*flags).code, restore(*flags, "--secrets=replace").code) == (4, 8)


# Empty pipes


@pytest.mark.parametrize("content", [b"", b"\n"])
@pytest.mark.parametrize(
    "flags", ["--format=env", "--format=json", "--flatten", "--flatten --typed", "--prefix=a/"]
)
def test_an_empty_pipe_is_no_file_of_settings(anchor, flags, content):
    with pipe(content) as name:
        result = anchor("import", name, *flags.split())
    assert (result.code, "the input is empty" in result.err) == (1, True)
    assert "save it to a file first" in result.err


@pytest.mark.parametrize(
    "flags", ["", "--strip-prefix=a/ --prefix=b/", "--format=jsonl --prefix=b/"]
)
def test_an_export_of_no_keys_can_be_piped(endpoint, app, flags):
    exported = run("export", "--prefix", app, ANCHOR_ENDPOINTS=endpoint).stdout
    done = run("import", "-", *flags.split(), stdin=exported, ANCHOR_ENDPOINTS=endpoint)
    assert (exported, done.returncode) == (b"", 0)


def test_empty_standard_input_is_an_error_unlike_an_empty_file(anchor, endpoint, file):
    assert run("import", "-", "--format=env", stdin=b"", ANCHOR_ENDPOINTS=endpoint).returncode == 1
    assert anchor("import", file("a.env", ""), "--format=env").code == 0


# Links


@pytest.mark.parametrize("flags", [(), PRUNE, ("--prune", "--dry-run", "--exit-code"), None])
@pytest.mark.parametrize(
    ("target", "key"), [(sys.executable, "link"), ("absent", "link"), ("/", "link/k")],
    ids=["file", "dangling", "directory"],
)  # fmt: skip
def test_a_skipped_link_must_not_hide_a_key(anchor, client, app, file, flags, target, key):
    directory = file(f"root/{app}pool", "1").parent
    (directory / "link").symlink_to(target)
    client.put(app + key, "old")
    words = (directory.parent,) if flags is None else (directory, "--prefix", app, *flags)
    result = anchor("import", *words)
    assert (result.code, state(client, app)) == (4, {key.encode(): b"old"})
    assert f"{app}{key} would keep its old value" in result.err


def test_a_link_without_a_key_is_only_skipped(anchor, client, app, file):
    directory = file("config/pool", "1").parent
    (directory / "README").symlink_to(file("README", "text"))
    client.put(f"{app}README.old", "pruned")
    result = anchor("import", directory, "--prefix", app, *PRUNE)
    assert (result.code, state(client, app)) == (0, {b"pool": b"1"})
    assert "README was skipped" in result.err


# Consul


def array(app, *values, names=("key", "value")):
    pairs = ((f"{app}{number}", each) for number, each in enumerate(values))
    return json.dumps([dict(zip(names, each, strict=True)) for each in pairs])


@pytest.mark.parametrize("names", [("key", "value"), ("Key", "Value")])
def test_an_array_in_base64_is_a_question_whose_answers_work(anchor, client, app, file, names):
    path = file("a.json", array(app, "MjA=", "", b64encode("é\n".encode()).decode(), names=names))
    asked = anchor("import", path)
    assert (asked.code, state(client, app)) == (1, {})
    assert all(each in asked.err for each in ("kv import", "--format jsonl"))
    assert anchor("kv", "import", f"@{path}").code == 0
    assert state(client, app) == {b"0": b"20", b"1": b"", b"2": "é\n".encode()}
    assert (anchor("import", path, "--format=jsonl").code, client.get(f"{app}0")) == (0, b"MjA=")


@pytest.mark.parametrize("values", [("MjA=", "db1"), ("db1", "MjA="), ("true", "8080"), ("",)])
def test_an_array_of_text_is_imported_as_it_is(anchor, client, app, file, values):
    assert anchor("import", file("a.json", array(app, *values))).code == 0
    assert [*state(client, app).values()] == [each.encode() for each in values]


@pytest.mark.parametrize("values", [("MjA=", "db1"), ("true", "8080", ""), ("MjA=", "prod")])
def test_kv_import_rejects_an_array_of_text(anchor, client, app, file, values):
    result = anchor("kv", "import", file("a.json", array(app, *values)))
    assert (result.code, state(client, app), "use 'import'" in result.err) == (1, {}, True)


def test_kv_import_decodes_binary_values_with_flags(anchor, client, app, file):
    assert anchor("kv", "import", file("a.json", array(app, "", "MjA="))).code == 0
    flagged = json.dumps([{"key": f"{app}2", "flags": 0, "value": "/g=="}])
    assert anchor("kv", "import", file("b.json", flagged)).code == 0
    assert state(client, app) == {b"0": b"", b"1": b"20", b"2": b"\xfe"}


@pytest.mark.parametrize("spelling", [(), ("kv",)])
def test_our_own_export_is_never_decoded(anchor, client, endpoint, app, file, spelling):
    client.put(f"{app}k", "MjA=")
    exported = run("kv", "export", app, ANCHOR_ENDPOINTS=endpoint).stdout.decode()
    client.delete(f"{app}k")
    assert anchor(*spelling, "import", file("a.json", exported)).code == 0
    assert state(client, app) == {b"k": b"MjA="}


def test_kv_put_without_a_value_empties_nothing(anchor, client, app):
    """The fixture's standard input has no bytes to read, so reading it would fail."""
    for _ in range(2):
        assert (anchor("kv", "put", f"{app}k").code, client.get(f"{app}k")) == (0, b"")
    client.put(f"{app}k", "old")
    result = anchor("kv", "put", f"{app}k")
    assert (result.code, client.get(f"{app}k")) == (4, b"old")
    assert all(f"kv put {app}k {each} " in result.err for each in ("-", "''"))


def test_kv_put_reads_or_empties_on_request(client, endpoint, app):
    for operand, value in (("-", b"new"), ("", b"")):
        done = run("kv", "put", f"{app}k", operand, stdin=b"new", ANCHOR_ENDPOINTS=endpoint)
        assert (done.returncode, client.get(f"{app}k")) == (0, value)


# Names that are both a value and a directory


@pytest.fixture(params=["with a prefix", "with full names"])
def settings(request, anchor, app, file):
    """Imports names from a file."""

    def import_names(names, *flags, suffix="env"):
        start, option = ("", [f"--prefix={app}"]) if "prefix" in request.param else (app, [])
        text = "".join(f"{start}{each}=1\n" for each in names.split())
        return anchor("import", file(f"a.{suffix}", text), *option, *flags)

    return import_names


@pytest.mark.parametrize(("old", "new"), [("db", "db/a/b"), ("db/a/b", "db"), ("x", "db db/a/b")])
def test_a_new_clash_needs_a_flag(client, app, settings, old, new):
    client.put(app + old, "1")
    result = settings(new)
    assert (result.code, state(client, app)) == (4, {old.encode(): b"1"})
    assert f"{app}db would be both a value and the directory of {app}db/a/b" in result.err
    assert settings(new, "--allow-clash").code == 0
    assert settings("db db/other").code == 0  # The clash is no longer new.


def test_other_neighbours_are_no_clash(client, app, settings):
    for name in ("POOL", "db2/a", "db-a", "folder/"):
        client.put(app + name, "")
    with client.lock(f"{app}job"):
        assert settings("pool db folder job").code == 0


def test_the_prefix_itself_may_be_a_key(anchor, client, app, file):
    client.put(f"{app}shop", "1")
    assert anchor("import", file("a.env", "a=1"), "--prefix", f"{app}shop/").code == 0


def test_only_a_clash_that_pruning_leaves_is_rejected(anchor, client, app, file, secret):
    words = "import", file("a.yaml", "db: {host: h}"), "--flatten", "--prefix", app, *PRUNE
    client.put(f"{app}db", secret(b"spared"))
    assert anchor(*words).code == 4
    client.put(f"{app}db", "plain")
    assert (anchor(*words).code, state(client, app)) == (0, {b"db/host": b"h"})


def test_an_export_may_have_any_names(anchor, client, app, file, settings):
    client.put(f"{app}db", "1")
    lines = file("export", json.dumps({"key": f"{app}db/host", "value": "1"}))
    assert anchor("import", lines, "--dry-run").code == anchor("import", lines).code == 0
    assert settings("a a/b", suffix="properties").code == 0


def test_a_typed_import_may_fill_an_empty_mapping(anchor, app, file):
    for text, code in (("{a: {}, b: 1}", 0), ("{a: {x: 1}}", 0), ("{b: {x: 1}}", 4)):
        result = anchor("import", file("a.yaml", text), "--flatten", "--typed", "--prefix", app)
        assert result.code == code, result.err


def test_the_search_for_names_skips_the_keys_between_them(client, app, monkeypatch):
    load(client, f"{app}m/", 3500)
    keys = {f"{app}m/{each:06}".encode() for each in random.Random(SEED).sample(range(4000), 50)}
    stored = {app.encode() + name for name in state(client, app)}
    search, requests, call = stored_names._stored_keys, [], internal.call
    assert set(search(client, keys, set())) == keys & stored, SEED
    assert set(search(client, set(), {f"{app}m".encode()})) == stored
    monkeypatch.setattr(internal, "call", lambda *each: requests.append(each) or call(*each))
    assert not set(search(client, {f"{app}a".encode(), f"{app}z\0".encode()}, set()))
    assert len(requests) == 2

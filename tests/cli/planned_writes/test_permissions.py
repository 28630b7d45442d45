"""``undo``, ``revert``, ``import`` and ``kv put`` for users with few permissions."""

import os
import re
import shlex
import subprocess

import pytest

from anchor.client import Client, Key
from tests.cli.planned_writes.keys import load, newest, state
from tests.support.cli.processes import COMMAND, environment, run
from tests.support.cluster.secure import running_secure_cluster
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    return create_pki(tmp_path_factory.mktemp("undo") / "secure", "node1")


@pytest.fixture(scope="module")
def endpoint(certificates):
    with running_secure_cluster(certificates, 1) as cluster:
        yield f"https://127.0.0.1:{cluster.nodes[0].http_port}"


@pytest.fixture
def client(endpoint, certificates):
    files = {"ca": certificates / "ca.crt", "token_file": certificates / "admin.token"}
    with Client(endpoint, timeout=60, **files) as connected:
        yield connected


@pytest.fixture(autouse=True)
def _user(client, app, certificates, monkeypatch):
    """The commands run as a user who may write ``a`` and ``b``, and also read ``c``."""
    grants = [{"prefix": app + each} for each in "abc"]
    permissions = {"read": grants, "write": grants[:2]}
    created = client.administer("POST", f"/users/{app.rstrip('/')}/tokens", permissions)
    monkeypatch.setenv("ANCHOR_CA", str(certificates / "ca.crt"))
    monkeypatch.setenv("ANCHOR_TOKEN", created["token"])


def test_undo_says_that_it_covers_only_readable_keys(anchor, client, app):
    revision = client.txn(then=[Key(app + each).put("1") for each in ("a", "secret")]).revision
    assert "Only the keys" not in anchor("undo", revision, "--prefix", app + "a", "--dry-run").out
    result = anchor("undo", revision, "--yes")
    assert "Only the keys that you may read are included" in result.out
    assert "secret" not in result.out + result.err
    assert (result.code, state(client, app)) == (0, {b"secret": b"1"})
    hidden = anchor("undo", client.delete_prefix(app).revision, "--yes")
    assert (hidden.code, hidden.out) == (1, "")
    assert "no change to a key that you may read" in hidden.err


def test_write_permission_is_checked_for_all_batches_before_the_first(anchor, client, app):
    for each in "abc":
        load(client, app + each, 130)
    allowed = client.txn(then=[Key(app + each).delete_prefix() for each in "ab"]).revision
    denied = client.delete_prefix(app).revision
    assert anchor("undo", f"{allowed}-{denied}", "--dry-run").code == 0
    result = anchor("undo", f"{allowed}-{denied}", "--yes")
    assert (result.code, newest(client)) == (1, denied)
    assert f"no permission to write the key {app}c000000" in result.err
    assert anchor("undo", allowed, "--yes").code == 0
    assert len(state(client, app)) == 260


@pytest.fixture
def _writer(client, app, monkeypatch, _user):
    """The commands run as a user who may write the prefix, and read nothing."""
    route, permissions = f"/users/{app.rstrip('/')}w/tokens", {"write": [{"prefix": app}]}
    monkeypatch.setenv("ANCHOR_TOKEN", client.administer("POST", route, permissions)["token"])


@pytest.mark.usefixtures("_writer")
def test_a_token_that_may_only_write_imports_settings(anchor, client, app, tmp_path):
    client.put(f"{app}db", "old")
    (file := tmp_path / "a.env").write_text(f"{app}db/host=1\n")
    assert (anchor("import", file).code, client.get(f"{app}db/host")) == (0, b"1")


def test_a_clash_is_found_among_the_keys_that_the_user_may_read(anchor, client, app, tmp_path):
    client.put(f"{app}b", "old")
    (file := tmp_path / "a.env").write_text(f"{app}a=1\n{app}b/host=1\n")
    assert (anchor("import", file).code, state(client, app)) == (4, {b"b": b"old"})


@pytest.mark.usefixtures("_writer")
def test_kv_put_does_not_empty_a_value_that_it_cannot_read(anchor, client, app):
    client.put(f"{app}k", "old")
    assert (anchor("kv", "put", f"{app}k").code, client.get(f"{app}k")) == (4, b"old")
    assert (anchor("kv", "put", f"{app}k", "").code, client.get(f"{app}k")) == (0, b"")


def test_revert_needs_to_read_the_whole_prefix(anchor, client, app):
    point = client.put(app + "a", "1").revision
    client.put(app + "a", "2")
    denied = anchor("revert", app, "--to", point, "--yes")
    assert (denied.code, "no permission to read" in denied.err) == (1, True)
    assert anchor("revert", app + "a", "--to", point, "--yes").code == 0
    (change,) = client.log(app, limit=1, values=True)
    assert (change.value, change.author) == (b"1", app.rstrip("/"))


@pytest.mark.parametrize("source", ["flags", "variables"])
def test_printed_undo_works_in_a_new_shell(client, app, endpoint, certificates, tmp_path, source):
    token_file = tmp_path / "it's a\ttoken"
    token_file.write_text(os.environ["ANCHOR_TOKEN"])
    options = {"endpoints": endpoint, "ca": certificates / "ca.crt", "token-file": token_file}
    flags = [f"--{name}={value}" for name, value in options.items() if source == "flags"]
    variables = {
        f"ANCHOR_{name.upper().replace('-', '_')}": str(value)
        for name, value in options.items()
        if source == "variables"
    }
    client.put(f"{app}a", "1")
    errors = run("del", "--prefix", f"{app}a", *flags, **variables).stderr.decode()
    assert (state(client, app), token_file.read_text() in errors) == ({}, False)
    line = f"{shlex.join(COMMAND)} {re.search(r'run: .*? (undo .*)', errors)[1]} --yes"
    subprocess.run(["bash", "-c", line], env=environment(), check=True)
    assert state(client, app) == {b"a": b"1"}


def test_token_in_the_environment_is_named_but_not_printed(anchor, client, app, endpoint):
    client.put(f"{app}a/b", "1")
    suggestion = anchor("del", f"{app}a").err
    assert f"use: del --prefix {app}a/ --endpoints={endpoint}" in suggestion
    errors = anchor("del", "--prefix", f"{app}a").err
    assert ("same ANCHOR_TOKEN" in errors, os.environ["ANCHOR_TOKEN"] in errors) == (True, False)

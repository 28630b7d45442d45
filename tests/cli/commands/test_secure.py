"""``secure`` as a process."""

from __future__ import annotations

import stat
from hashlib import sha256
from typing import TYPE_CHECKING

import pytest

from tests.api.serving import serving
from tests.cli.processes import run

if TYPE_CHECKING:
    from pathlib import Path


@pytest.fixture(autouse=True, name="configuration")
def own_configuration(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> Path:
    """Isolate the default credentials directory from other tests."""
    configuration = tmp_path_factory.mktemp("configuration")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(configuration))
    return configuration


def contents(directory: Path) -> dict[str, bytes]:
    """Return the contents of all files under a directory."""
    paths = sorted(path for path in directory.rglob("*") if path.is_file())
    return {str(path.relative_to(directory)): path.read_bytes() for path in paths}


def test_new_makes_all_that_a_cluster_needs(tmp_path: Path) -> None:
    """Secrets are private, and a node's directory has only its own key."""
    made = run(
        "secure", "new", "./s", "--node", "a=10.0.0.1,a.example", "--node=b=::1", cwd=tmp_path
    )
    assert (made.returncode, made.stderr) == (0, b"")
    assert made.stdout.startswith(b"Created ./s/a, ./s/b.\n")
    found = contents(tmp_path / "s")
    in_folders = ["admin.hash", "ca.crt", "node.crt", "node.key"]
    assert sorted(found) == sorted(
        ["admin.hash", "admin.token", "ca.crt", "ca.key"]
        + [f"{node}/{name}" for node in "ab" for name in in_folders]
    )
    token = found["admin.token"].strip()
    assert token.startswith(b"anchor_")
    assert len(token) == 50
    assert found["a/admin.hash"].decode().strip() == sha256(token).hexdigest()
    for name in found:
        if not name.endswith(".crt"):
            assert stat.S_IMODE((tmp_path / "s" / name).stat().st_mode) == 0o600


def test_nothing_is_written_over(tmp_path: Path) -> None:
    directory = str(tmp_path / "s")
    run("secure", "new", directory, "--node", "a=localhost")
    before = contents(tmp_path)
    for action in ("new", "add"):
        refused = run("secure", action, directory, "--node", "a=localhost")
        assert refused.returncode == 1
        assert refused.stderr.count(b"\n") == 1
        assert b"is there already" in refused.stderr
    assert contents(tmp_path) == before


def test_more_nodes_and_users_are_added_and_all_renewed(tmp_path: Path) -> None:
    directory = str(tmp_path / "s")
    run("secure", "new", directory, "--any-node", "anchor,*.anchor.default.svc")
    assert run("secure", "add", directory, "--node=c=10.0.0.3", "--user=bob").returncode == 0
    before = contents(tmp_path)
    assert run("secure", "renew", directory).returncode == 0
    after = contents(tmp_path)
    changed = {name for name in before if before[name] != after[name]}
    assert changed == {
        "s/any-node/node.crt", "s/any-node/node.key", "s/c/node.crt", "s/c/node.key",
        "s/user-bob/client.crt", "s/user-bob/client.key",
    }  # fmt: skip


def test_a_lost_administrators_token_is_replaced(tmp_path: Path) -> None:
    run("secure", "new", str(tmp_path / "s"), "--node", "a=localhost", "--node=b=localhost")
    old = contents(tmp_path / "s")
    assert run("secure", "admin", str(tmp_path / "s")).returncode == 0
    new = contents(tmp_path / "s")
    changed = {name for name in old if old[name] != new[name]}
    assert changed == {"admin.token", "admin.hash", "a/admin.hash", "b/admin.hash"}
    made = run("secure", "admin", str(tmp_path / "s" / "a"))
    token, admin_hash = (
        (tmp_path / "s" / "a" / name).read_text().strip() for name in ("admin.token", "admin.hash")
    )
    assert sha256(token.encode()).hexdigest() == admin_hash
    assert f"ID {admin_hash[:12]} in 'token list'" in made.stdout.decode()


def test_an_administrators_token_is_made_for_certificates_from_elsewhere(
    tmp_path: Path, configuration: Path
) -> None:
    """Its directory has no CA, so it does not become the clients' default."""
    made = run("secure", "admin", "admin", cwd=tmp_path)
    assert made.returncode == 0
    assert b"--secure ./admin in addition to\n--tls-cert" in made.stdout
    assert contents(tmp_path).keys() == {"admin/admin.hash", "admin/admin.token"}
    assert run("secure", "admin", "admin", cwd=tmp_path).returncode == 0
    assert not list(configuration.iterdir())
    (tmp_path / "other").mkdir()
    assert run("secure", "admin", "other", cwd=tmp_path).returncode == 1


def test_on_the_same_machine_nothing_more_has_to_be_told(
    tmp_path: Path, configuration: Path
) -> None:
    made = run("secure", "new", "s", "--node", "node1=localhost", cwd=tmp_path)
    assert b"now use these by default" in made.stdout
    with serving({"TEST_SECURE": str(tmp_path / "s/node1")}) as node:
        at = ("--endpoints", f"localhost:{node.port}")
        assert run("put", "k", "v", *at).returncode == 0
        assert run("get", "k", *at).stdout == b"v"
        (configuration / "anchor/secure").unlink()
        told = run("get", "k", *at, "--ca=s/ca.crt", cwd=tmp_path)
        assert (told.returncode, told.stdout) == (0, b"v")
        nobody = run("get", "k", *at)
        assert nobody.returncode == 1
        assert b"https://a.example:1; specify its CA certificate" in nobody.stderr
        assert nobody.stderr.count(b"\n") == 1
        wrong = run("get", "k", *at, "--ca", "s/ca.key", cwd=tmp_path)
        line = f"anchor: get k: {tmp_path}/s/ca.key: is not a PEM certificate\n"
        assert (wrong.returncode, wrong.stderr.decode()) == (1, line)


def test_who_makes_a_second_cluster_is_told_how_to_ask_the_first(tmp_path: Path) -> None:
    run("secure", "new", "one", "--node", "node1=localhost", cwd=tmp_path)
    made = run("secure", "new", "two", "--node", "node1=localhost", cwd=tmp_path)
    assert made.stdout.endswith(b"  --ca ./one/ca.crt --token-file ./one/admin.token\n")
    assert b"previous default" not in run("secure", "admin", "two", cwd=tmp_path).stdout
    with serving({"TEST_SECURE": str(tmp_path / "one/node1")}) as node:
        at = ("--endpoints", f"localhost:{node.port}")
        assert run("get", "k", *at).stderr.endswith(b"pass that --ca and --token-file\n")
        told = ("--ca=one/ca.crt", "--token-file=one/admin.token")
        assert run("put", "k", "v", *at, *told, cwd=tmp_path).returncode == 0


def test_no_token_stands_in_a_command_line(tmp_path: Path) -> None:
    """Other users can read command lines."""
    refused = run("get", "k", "--token", "anchor_secret", cwd=tmp_path)
    assert refused.returncode == 2
    assert b"did you mean --token-file?" in refused.stderr
    assert b"secret" not in refused.stderr


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        ("", "secure: missing action; use new, add, renew or admin"),
        ("new", "secure new: usage: secure new DIR"),
        ("new s", "secure new: specify a node, such as --node node1=10.0.0.1"),
        ("new s --node a", "--node a: expected ID=HOST, such as node1=10.0.0.1"),
        ("new s --node a=", "--node a=: expected ID=HOST, such as node1=10.0.0.1"),
        ("new s --node a=1.2.3.4:5", "a certificate is valid for all ports; remove the port"),
        ("new s --node a=b --user c", "--user: applies only to secure add"),
        ("renew s --node a=b", "applies to the whole directory"),
    ],
)
def test_mistakes_are_told_before_anything_is_made(
    tmp_path: Path, arguments: str, said: str
) -> None:
    refused = run("secure", *arguments.split(), cwd=tmp_path)
    assert refused.returncode == 2
    assert said in refused.stderr.decode()
    assert not list(tmp_path.iterdir())


def test_a_folder_without_an_authority_is_named(tmp_path: Path) -> None:
    refused = run("secure", "add", str(tmp_path), "--user", "bob")
    assert refused.returncode == 1
    assert f"{tmp_path}/ca.crt is missing" in refused.stderr.decode()

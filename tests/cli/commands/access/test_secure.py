"""``secure`` as a process."""

from __future__ import annotations

import os
import pty
import stat
import subprocess
from datetime import UTC, datetime, timedelta
from hashlib import sha256
from pathlib import Path

import pytest
from cryptography import x509

from anchor.security.certificates import CA_DAYS, CertificateAuthority
from anchor.security.names import user_in
from tests.support.api.serving import serving
from tests.support.cli.processes import COMMAND, environment, run

pytestmark = pytest.mark.system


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


def test_new_creates_the_ca_token_and_node_directories(tmp_path: Path) -> None:
    """Secrets are private, and a node's directory has only its own key."""
    created = run(
        "secure", "new", "./s", "--node", "a=10.0.0.1,a.example", "--node=b=::1", cwd=tmp_path
    )
    assert (created.returncode, created.stderr) == (0, b"")
    assert created.stdout.startswith(b"Created ./s/a, ./s/b.\n")
    files = contents(tmp_path / "s")
    node_files = ["admin.hash", "ca.crt", "node.crt", "node.key"]
    assert sorted(files) == sorted(
        [".gitignore", "admin.hash", "admin.token", "ca.crt", "ca.key"]
        + [f"{node}/{name}" for node in "ab" for name in node_files]
    )
    token = files["admin.token"].strip()
    assert token.startswith(b"anchor_")
    assert len(token) == 50
    assert files["a/admin.hash"].decode().strip() == sha256(token).hexdigest()
    for name in files:
        if not name.endswith(".crt"):
            assert stat.S_IMODE((tmp_path / "s" / name).stat().st_mode) == 0o600


def test_git_stages_none_of_the_files(tmp_path: Path) -> None:
    def git(*words: str) -> bytes:
        return subprocess.check_output(["git", *words], cwd=tmp_path)

    git("init", "--quiet")
    (tmp_path / "app.py").touch()
    for line in "new s --node=a=localhost", "add s --user=bob", "renew s", "admin other":
        assert run("secure", *line.split(), cwd=tmp_path).returncode == 0
    git("add", ".")
    assert git("ls-files") == b"app.py\n"


def test_new_and_add_never_overwrite_files(tmp_path: Path) -> None:
    directory = str(tmp_path / "s")
    run("secure", "new", directory, "--node", "a=localhost")
    before = contents(tmp_path)
    for action in ("new", "add"):
        rejected = run("secure", action, directory, "--node", "a=localhost")
        assert rejected.returncode == 1
        assert rejected.stderr.count(b"\n") == 1
        assert b"already exists" in rejected.stderr
    assert contents(tmp_path) == before


def test_add_issues_certificates_and_renew_replaces_them_but_not_the_ca(tmp_path: Path) -> None:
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


def test_add_gives_an_existing_node_more_names(tmp_path: Path) -> None:
    run("secure", "new", "s", "--node=a=10.0.0.1", "--node=b=10.0.0.2", cwd=tmp_path)
    before = contents(tmp_path)
    added = run("secure", "add", "s", "--node=a=a.example,10.0.0.1", "--user=bob", cwd=tmp_path)
    assert added.stdout.startswith(b"Created ./s/user-bob.\nCopy the certificate and key to the")
    assert b"Added the names to ./s/a.\n" in added.stdout
    assert b"  sudo /usr/local/bin/anchor.pyz install --secure DIR\n" in added.stdout
    after = contents(tmp_path)
    assert {name for name in before if before[name] != after[name]} == {
        "s/a/node.crt", "s/a/node.key",
    }  # fmt: skip
    extensions = x509.load_pem_x509_certificate(after["s/a/node.crt"]).extensions
    names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert [str(each.value) for each in names] == [
        "urn:anchor:node:a", "localhost", "127.0.0.1", "::1", "10.0.0.1", "a.example",
    ]  # fmt: skip
    rejected = run("secure", "add", "s", "--node=b=b.example", "--user=bob", cwd=tmp_path)
    assert rejected.returncode == 1
    assert contents(tmp_path) == after


def test_rotate_never_advances_by_a_repeat_and_skips_no_step(tmp_path: Path) -> None:
    def rotate(*flags: str) -> tuple[int, str, set[str]]:
        before = contents(tmp_path / "s")
        done = run("secure", "rotate", "s", *flags, cwd=tmp_path)
        changed = {name for name, _ in contents(tmp_path / "s").items() ^ before.items()}
        return done.returncode, (done.stdout + done.stderr).decode(), changed

    run("secure", "new", "s", "--node=a=localhost", cwd=tmp_path)
    trust, pair = {"ca.key", "ca.crt", "a/ca.crt"}, {"ca.key", "a/node.crt", "a/node.key"}
    for step, files in enumerate((trust, pair, trust), 1):
        for wrong in {1, 2, 3} - {step - 1, step}:
            code, error, changed = rotate(f"--step={wrong}")
            assert (code, changed) == (1, set())
            assert error.endswith(f"secure rotate ./s --step {step}\n")
        if step > 1:
            code, error, changed = rotate()
            assert (code, changed) == (2, set())
            assert error.endswith(f"secure rotate ./s --step {step}\n")
            code, output, changed = rotate(f"--step={step - 1}")
            assert (code, changed) == (0, set())
            assert output.startswith(f"Step {step - 1} of 3 was already done.")
        code, output, changed = rotate(f"--step={step}")
        assert (code, changed) == (0, files)
        assert "Distribute ./s/a.\n" in output
        assert ("Give ./s/ca.crt to every other client" in output) == (files is trust)
        assert stat.S_IMODE((tmp_path / "s/ca.key").stat().st_mode) == 0o600
    assert rotate("--step=3")[::2] == (1, set())


@pytest.mark.parametrize(("answer", "code"), [(b"y\n", 0), (b"\n", 1)])
def test_rotate_asks_on_a_terminal(tmp_path: Path, answer: bytes, code: int) -> None:
    run("secure", "new", "s", "--node=a=localhost", cwd=tmp_path)
    run("secure", "rotate", "s", cwd=tmp_path)
    before = contents(tmp_path)
    terminal, child_end = pty.openpty()
    os.write(terminal, answer)
    done = subprocess.run(
        [*COMMAND, "secure", "rotate", "s"], stdin=child_end, stdout=child_end, stderr=child_end,
        cwd=tmp_path, env=environment(), check=False, timeout=60,
    )  # fmt: skip
    os.close(terminal)
    os.close(child_end)
    assert (done.returncode, contents(tmp_path) == before) == (code, code == 1)


def test_rotate_replaces_an_expired_ca_with_one_distribution(tmp_path: Path) -> None:
    run("secure", "new", "s", "--node=a=localhost", cwd=tmp_path)
    expired = CertificateAuthority.new(datetime.now(UTC) - timedelta(days=CA_DAYS + 1)).pair
    (tmp_path / "s/ca.crt").write_bytes(expired.certificate)
    (tmp_path / "s/ca.key").write_bytes(expired.key)
    assert run("secure", "renew", "s", cwd=tmp_path).stderr.endswith(b"secure rotate s\n")
    outputs = [run("secure", "rotate", "s", f"--step={n}", cwd=tmp_path).stdout for n in (1, 2, 3)]
    assert [b"distribute nothing yet" in each for each in outputs] == [True, True, False]
    assert run("secure", "renew", "s", cwd=tmp_path).returncode == 0


def test_admin_replaces_the_token_in_the_whole_directory_or_one_node_directory(
    tmp_path: Path,
) -> None:
    run("secure", "new", str(tmp_path / "s"), "--node", "a=localhost", "--node=b=localhost")
    old = contents(tmp_path / "s")
    assert run("secure", "admin", str(tmp_path / "s")).returncode == 0
    new = contents(tmp_path / "s")
    changed = {name for name in old if old[name] != new[name]}
    assert changed == {"admin.token", "admin.hash", "a/admin.hash", "b/admin.hash"}
    created = run("secure", "admin", str(tmp_path / "s" / "a"))
    token, admin_hash = (
        (tmp_path / "s" / "a" / name).read_text().strip() for name in ("admin.token", "admin.hash")
    )
    assert sha256(token.encode()).hexdigest() == admin_hash
    assert f"ID {admin_hash[:12]} in 'token list'" in created.stdout.decode()
    assert b"A node that runs with this directory accepts it at once." in created.stdout


def test_admin_creates_a_token_for_a_cluster_with_an_external_ca(
    tmp_path: Path, configuration: Path
) -> None:
    """Its directory has no CA, so it does not become the clients' default."""
    created = run("secure", "admin", "admin", cwd=tmp_path)
    assert created.returncode == 0
    assert b"--secure ./admin in addition to\n--tls-cert" in created.stdout
    assert contents(tmp_path).keys() == {
        "admin/.gitignore",
        "admin/admin.hash",
        "admin/admin.token",
    }
    assert run("secure", "admin", "admin", cwd=tmp_path).returncode == 0
    assert not list(configuration.iterdir())
    (tmp_path / "other").mkdir()
    assert run("secure", "admin", "other", cwd=tmp_path).returncode == 1


def test_local_clients_use_the_new_credentials_by_default(
    tmp_path: Path, configuration: Path
) -> None:
    created = run("secure", "new", "s", "--node", "node1=localhost", cwd=tmp_path)
    assert b"now use these by default" in created.stdout
    with serving({"TEST_SECURE": str(tmp_path / "s/node1")}) as node:
        flags = ("--endpoints", f"localhost:{node.port}")
        assert run("put", "k", "v", *flags).returncode == 0
        assert run("get", "k", *flags).stdout == b"v"
        (configuration / "anchor/secure").unlink()
        explicit = run("get", "k", *flags, "--ca=s/ca.crt", cwd=tmp_path)
        assert (explicit.returncode, explicit.stdout) == (0, b"v")
        without_ca = run("get", "k", *flags)
        assert without_ca.returncode == 1
        assert b"https://a.example:1; specify its CA certificate" in without_ca.stderr
        assert without_ca.stderr.count(b"\n") == 1
        wrong = run("get", "k", *flags, "--ca", "s/ca.key", cwd=tmp_path)
        line = f"anchor: get k: {tmp_path}/s/ca.key: is not a PEM certificate\n"
        assert (wrong.returncode, wrong.stderr.decode()) == (1, line)


def test_second_new_explains_how_to_reach_the_first_cluster(tmp_path: Path) -> None:
    run("secure", "new", "one", "--node", "node1=localhost", cwd=tmp_path)
    created = run("secure", "new", "two", "--node", "node1=localhost", cwd=tmp_path)
    assert created.stdout.endswith(b"  --ca ./one/ca.crt --token-file ./one/admin.token\n")
    assert b"previous default" not in run("secure", "admin", "two", cwd=tmp_path).stdout
    with serving({"TEST_SECURE": str(tmp_path / "one/node1")}) as node:
        flags = ("--endpoints", f"localhost:{node.port}")
        assert run("get", "k", *flags).stderr.endswith(b"pass that --ca and --token-file\n")
        explicit = ("--ca=one/ca.crt", "--token-file=one/admin.token")
        assert run("put", "k", "v", *flags, *explicit, cwd=tmp_path).returncode == 0


def test_token_flag_is_rejected_without_echoing_its_value(tmp_path: Path) -> None:
    """Other users can read command lines."""
    rejected = run("get", "k", "--token", "anchor_secret", cwd=tmp_path)
    assert rejected.returncode == 2
    assert b"did you mean --token-file?" in rejected.stderr
    assert b"secret" not in rejected.stderr


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("", "secure: missing action; use new, add, renew, rotate or admin"),
        ("rotate s --step 4", "--step 4"),
        ("rotate s --user a", "applies to the whole directory; remove the flags"),
        ("new s --node a=b --step 1", "--step: applies only to secure rotate"),
        ("new", "secure new: usage: secure new DIR"),
        ("new s", "secure new: specify a node, such as --node node1=10.0.0.1"),
        ("new s --node a", "--node a: expected ID=HOST, such as node1=10.0.0.1"),
        ("new s --node a=", "--node a=: expected ID=HOST, such as node1=10.0.0.1"),
        ("new s --node a=1.2.3.4:5", "a certificate is valid for all ports; remove the port"),
        ("new s --node a=b --user c", "--user: applies only to secure add"),
        ("renew s --node a=b", "to add a name to a node's certificate, run secure add"),
        ("renew s --user a", "applies to the whole directory; remove the flags"),
    ],
)
def test_usage_errors_create_nothing(tmp_path: Path, arguments: str, message: str) -> None:
    rejected = run("secure", *arguments.split(), cwd=tmp_path)
    assert rejected.returncode == 2
    assert message in rejected.stderr.decode()
    assert not list(tmp_path.iterdir())


def test_add_reports_a_directory_without_a_ca(tmp_path: Path) -> None:
    rejected = run("secure", "add", str(tmp_path), "--user", "bob")
    assert rejected.returncode == 1
    assert f"{tmp_path}/ca.crt is missing" in rejected.stderr.decode()


def test_a_certificate_is_issued_for_a_name_with_a_slash(tmp_path):
    directory, name = tmp_path / "pki", "team/system:nöde" + "x" * 60
    assert run("secure", "new", str(directory), "--node=a=10.0.0.1").returncode == 0
    assert run("secure", "add", str(directory), f"--user={name}").returncode == 0
    (file,) = directory.glob("user-team%2F*/client.crt")
    extensions = x509.load_pem_x509_certificate(file.read_bytes()).extensions
    names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert user_in(names.get_values_for_type(x509.UniformResourceIdentifier)) == name

"""Secrets in a file: ``encrypt``, ``decrypt``, ``reencrypt --file`` and ``import``."""

import json
from functools import partial

import pytest

from anchor.client.encryption import encrypt
from tests.cli.commands.secrets.secret_keys import SECRET, ann, bob, key, opened
from tests.cli.in_process import anchor, app, client, endpoint
from tests.cli.processes import run

__all__ = ["anchor", "ann", "app", "bob", "client", "endpoint", "key"]

pytestmark = pytest.mark.system

SOPS = "ENC[AES256_GCM,data:AAAA,iv:AAAA,tag:AAAA,type:str]"


@pytest.fixture
def offline(tmp_path):
    """Runs a command that has no cluster."""
    return partial(run, cwd=tmp_path, ANCHOR_ENDPOINTS="127.0.0.1:1")


def word(reader):
    return encrypt(SECRET, [reader.public]).decode()


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("shop.env", "# why\r\npool=20\r\npw={}\r\n"),
        ("shop.yaml", "pool: 20\npw: {} # why"),
        ("shop.json", '{{"pool": 20, "pw": "{}"}}'),
        ("shop.toml", "pool = 20\npw = '{}'\n"),
        ("shop/pw", "{}\n"),
    ],
)
def test_the_workflow_changes_only_the_secret(
    anchor, offline, client, app, ann, bob, tmp_path, name, text
):
    file, source = tmp_path / name, tmp_path / name.partition("/")[0]
    file.parent.mkdir(exist_ok=True)
    value = offline("encrypt", ann.recipient, stdin=SECRET).stdout.decode().removesuffix("\n")
    file.write_bytes(text.format(value).encode())
    apply = partial(anchor, "import", source, "--prefix", app, "--prune", "--yes")
    assert "warning" not in apply().err
    assert "Nothing to import" in apply().out

    done = offline("reencrypt", f"--file={source}", ann.identity, ann.recipient, bob.recipient)
    assert (done.stdout.decode(), done.stderr) == (f"{file}\n1 value is re-encrypted\n", b"")
    assert offline("decrypt", bob.identity, stdin=file.read_bytes()).stdout == SECRET
    assert "Changed 1 key " in apply().out
    assert opened(client, f"{app}pw", bob) == SECRET
    assert file.read_bytes().decode() == text.format(client.get(f"{app}pw").decode().strip())


def test_encrypt_keeps_a_final_newline_and_says_so(offline, ann):
    done = offline("encrypt", ann.recipient, stdin=b"pw\n")
    assert b"final newline" in done.stderr
    assert offline("decrypt", ann.identity, stdin=done.stdout).stdout == b"pw\n"
    assert b"already encrypted" in offline("encrypt", ann.recipient, stdin=done.stdout).stderr
    assert offline("encrypt", stdin=SECRET).returncode == 2


@pytest.mark.parametrize(("count", "code"), [(0, 3), (2, 1)])
def test_decrypt_does_not_choose_among_values(offline, ann, count, code):
    done = offline("decrypt", ann.identity, stdin=f"A={word(ann)}\n".encode() * count)
    assert (done.returncode, done.stdout) == (code, b"")


def test_reencrypt_keeps_links_and_the_mode_and_warns_its_omitted_caller(
    offline, ann, bob, tmp_path
):
    (directory := tmp_path / "config").mkdir()
    (file := directory / "real").write_text(word(ann))
    file.chmod(0o640)
    (directory / "link").symlink_to("real")
    done = offline("reencrypt", "--file=config", ann.identity, bob.recipient)
    assert done.stdout == b"config/link\n1 value is re-encrypted\n"
    assert b"not among the new recipients" in done.stderr
    assert (directory / "link").is_symlink()
    assert file.stat().st_mode & 0o777 == 0o640
    assert offline("decrypt", bob.identity, stdin=file.read_bytes()).stdout == SECRET


def test_reencrypt_of_a_prefix_warns_its_omitted_caller(anchor, key, ann, bob):
    assert not anchor("reencrypt", key, ann.identity, ann.recipient).err
    assert "not among" in anchor("reencrypt", key, ann.identity, bob.recipient).err


@pytest.mark.parametrize("wrap_at", [None, 30, 80])
def test_no_file_is_written_unless_all_values_decrypt(offline, ann, bob, tmp_path, wrap_at):
    good = word(ann)
    bad = f"{good[:wrap_at]}\n  {good[wrap_at:]}" if wrap_at else word(bob)
    files = {tmp_path / "config/a": word(ann), tmp_path / "config/b": f"a: {word(ann)}\nb: {bad}"}
    (tmp_path / "config").mkdir()
    for file, text in files.items():
        file.write_text(text)
    done = offline("reencrypt", "--file=config", ann.identity, ann.recipient)
    assert done.returncode == 1
    assert b"config/b: cannot decrypt the value in line 2" in done.stderr
    assert {file: file.read_text() for file in (tmp_path / "config").iterdir()} == files


@pytest.mark.parametrize("flags", [[], ["--prefix="]])
def test_import_encrypts_the_selected_keys_and_guards_the_others(
    anchor, client, app, key, ann, tmp_path, flags
):
    padding = f"#{'-' * 600_000}\n" * 2  # The file is read in several blocks.
    (file := tmp_path / "in.env").write_text(f"{app}POOL=20\n{padding}{app}TOKEN=t\n{key}=new\n")
    load = partial(anchor, "import", file, *flags, ann.recipient, "--encrypt=*token")
    assert load().code == 4
    assert "'pv' matches no key" in load("--encrypt=pv").err
    assert run("import", file, "--encrypt=*").returncode == 2
    assert client.get(f"{app}POOL") is None
    assert load("--encrypt=*/pw").code == 0
    assert client.get(f"{app}POOL") == b"20"
    assert (opened(client, f"{app}TOKEN", ann), opened(client, key, ann)) == (b"t", b"new")


def test_a_password_inside_a_list_is_not_left_in_clear(anchor, client, app, ann, tmp_path):
    (file := tmp_path / "in.yaml").write_text("password: a\nusers: [{name: u, password: b}]\n")
    load = partial(anchor, "import", file, "--flatten", f"--prefix={app}", ann.recipient)
    assert "its field password would be stored in clear" in load("--encrypt=*password*").err
    assert not client.keys(app).entries
    assert load("--encrypt=*password*", "--encrypt=users").code == 0
    assert b'"b"' in opened(client, f"{app}users", ann)


@pytest.mark.parametrize("has_secret", [False, True])
def test_prune_deletes_secrets_only_if_the_input_has_some(
    anchor, client, app, key, ann, tmp_path, has_secret
):
    client.put(f"{app}old", "plain")
    (file := tmp_path / "in.env").write_text(f"new={word(ann) if has_secret else 1}\n")
    prune = partial(anchor, "import", file, "--prefix", app, "--prune", "--yes")
    done = prune()
    assert (done.code, client.get(f"{app}old")) == (0, None)
    assert (client.get(key) is None) == has_secret
    assert (f"keeps 1 encrypted value, such as {key}" in done.err) != has_secret
    assert prune("--allow-plain").code == 0
    assert client.get(key) is None


@pytest.mark.parametrize("name", ["in.yaml", "config/in.yaml"])
def test_the_ciphertext_of_another_tool_is_never_encrypted(
    anchor, client, app, ann, tmp_path, name
):
    (file := tmp_path / name).parent.mkdir(exist_ok=True)
    file.write_text(f"password: {SOPS}\n")
    load = partial(anchor, "import", tmp_path / name.partition("/")[0], "--prefix", app)
    pipe = f"sops decrypt --output-type json {file} | "
    refused = load(ann.recipient)
    assert (refused.code, refused.err.count(pipe), list(client.items(app))) == (1, 1, [])
    done = load()
    assert (done.code, done.err.count(pipe)) == (0, 1)


def test_a_secret_inside_another_value_gets_a_warning(anchor, endpoint, app, ann, tmp_path):
    (file := tmp_path / "in.json").write_text(json.dumps({"users": [word(ann)]}))
    warning = "users has an encrypted value inside"
    assert warning in anchor("import", file, "--prefix", app, "--flatten").err
    done = run("put", f"{app}users", file.read_text(), ANCHOR_ENDPOINTS=endpoint)
    assert warning in done.stderr.decode()


def test_the_recipients_can_come_from_a_client_file(anchor, offline, client, app, ann, tmp_path):
    (tmp_path / "team").write_text(ann.public)
    (config := tmp_path / "client.toml").write_text('recipients-file = "team"\nidentity = "ann"')
    value = offline("encrypt", "--config", config, stdin=SECRET).stdout
    assert offline("decrypt", "--config", config, stdin=value).stdout == SECRET
    (file := tmp_path / "in.env").write_text("pw=1\n")
    assert anchor("import", file, "--prefix", app, "--encrypt=pw", "--config", config).code == 0
    assert opened(client, f"{app}pw", ann) == b"1"

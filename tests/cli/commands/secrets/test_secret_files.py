"""Secrets in a file: ``encrypt``, ``decrypt``, ``reencrypt --file`` and ``import``."""

import shlex
import subprocess
from functools import partial

import pytest

from anchor.client.encryption import encrypt
from tests.cli.commands.secrets.secret_keys import SECRET, ann, bob, key, opened
from tests.support.cli.in_process import anchor, app, client, endpoint
from tests.support.cli.processes import COMMAND, environment, run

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


def test_encrypt_keeps_a_final_newline_on_request(offline, ann):
    done = offline("encrypt", ann.recipient, "--keep-newline", stdin=b"pw\n")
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
    assert "its field password would be stored unencrypted" in load("--encrypt=*password*").err
    assert not client.keys(app).entries
    assert load("--encrypt=*password*", "--encrypt=users").code == 0
    assert b'"b"' in opened(client, f"{app}users", ann)


@pytest.mark.parametrize("has_secret", [False, True])
def test_prune_deletes_secrets_only_if_the_input_has_some(
    anchor, client, app, key, ann, tmp_path, has_secret
):
    client.put(f"{app}old", "plain")
    (file := tmp_path / "in.env").write_text(f"pool=20\nnew={word(ann) if has_secret else 1}\n")
    prune = partial(anchor, "import", file, "--prefix", app, "--prune", "--yes")
    done = prune()
    assert (done.code, client.get(f"{app}old")) == (0, None)
    assert (client.get(key) is None) == has_secret
    assert (f"keeps 1 encrypted value ({key})" in done.err) != has_secret
    assert prune("--allow-plain").code == 0
    assert client.get(key) is None


@pytest.mark.parametrize("name", ["in.yaml", "config/in.yaml"])
def test_the_ciphertext_of_another_tool_is_stored_only_on_request(
    anchor, client, app, ann, tmp_path, name
):
    (file := tmp_path / name).parent.mkdir(exist_ok=True)
    file.write_text(f"password: {SOPS}\n")
    load = partial(anchor, "import", tmp_path / name.partition("/")[0], "--prefix", app)
    advice = f"import <(sops decrypt {file}) --recipients-file"
    for refused in load(), load(ann.recipient):
        assert (refused.code, refused.err.count(advice), list(client.items(app))) == (1, 1, [])
    assert load("--allow-ciphertext").code == 0
    assert [SOPS.encode() in each.value for each in client.items(app)] == [True]


def test_the_recipients_can_come_from_a_client_file(anchor, offline, client, app, ann, tmp_path):
    (tmp_path / "team").write_text(ann.public)
    (config := tmp_path / "client.toml").write_text('recipients-file = "team"\nidentity = "ann"')
    value = offline("encrypt", "--config", config, stdin=SECRET).stdout
    assert offline("decrypt", "--config", config, stdin=value).stdout == SECRET
    (file := tmp_path / "in.env").write_text("pw=1\n")
    assert anchor("import", file, "--prefix", app, "--encrypt=pw", "--config", config).code == 0
    assert opened(client, f"{app}pw", ann) == b"1"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16", "utf-16-be"])
def test_decrypt_prints_a_whole_file_in_utf_8(offline, ann, tmp_path, encoding):
    secret = "ä\n".encode() + b"\xff"
    escaped = encrypt(secret, [ann.public]).decode().replace("/", r"\/").replace("=", r"\u003d")
    (tmp_path / "f").write_bytes(f'# é\r\na={word(ann)}\r\nb="{escaped}"'.encode(encoding))
    done = offline("decrypt", "--file=f", ann.identity)
    assert done.stdout == "# é".encode() + b'\r\na=%b\r\nb="%b"' % (SECRET, secret)
    assert (done.returncode, done.stderr) == (0, b"")


@pytest.mark.parametrize("content", [b"", b"a=1\r", b"\xff\xfe\0\xd8x"])
def test_decrypt_prints_a_file_without_secrets_as_it_is(offline, tmp_path, content):
    (tmp_path / "f").write_bytes(content)
    done = offline("decrypt", "--file=f")
    assert (done.returncode, done.stdout, done.stderr) == (0, content, b"")
    assert offline("decrypt", "--file=missing").returncode == 1


def test_git_shows_the_secrets_that_the_identity_decrypts(ann, bob, tmp_path):
    def git(*words):
        command = ["git", "-c", "user.name=ann", "-c", "user.email=ann@example.com", *words]
        variables = environment(GIT_CONFIG_GLOBAL="/dev/null")
        return subprocess.run(
            command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=True
        )

    git("init")
    textconv = shlex.join([*COMMAND, "decrypt", ann.identity, "--file"])
    (tmp_path / ".gitattributes").write_text("*.env diff=anchor\n")
    old = f"A={word(bob)}", f"B={word(ann)[:30]}"
    for lines in old, [f"A={word(ann)}"]:
        (tmp_path / "shop.env").write_text("\n".join([*lines, ""]))
        git("add", "shop.env")
        git("commit", "-m", "Change")
    shown = git("-c", f"diff.anchor.textconv={textconv}", "log", "-p", "-1")
    assert shown.stdout.endswith(f"-{old[0]}\n-{old[1]}\n+A={SECRET.decode()}\n")
    assert "shop.env: 2 values stay encrypted; cannot decrypt the value in line 1" in shown.stderr


@pytest.mark.parametrize(
    ("spoil", "warning"),
    [
        (lambda text: f"{text}@db/shop".encode(), "other text follows"),
        (lambda text: text[:100].encode(), "truncated"),
        (lambda text: text[:22].encode(), "truncated"),
        (lambda text: text.encode("utf-16"), "UTF-16"),
        (lambda text: text.encode("utf-16-be"), "UTF-16"),
    ],
)
def test_import_rejects_a_value_that_is_not_one_word(anchor, app, ann, tmp_path, spoil, warning):
    (directory := tmp_path / "config").mkdir()
    (directory / "dsn").write_bytes(spoil(word(ann)))
    done = anchor("import", directory, "--prefix", app)
    assert (done.code, warning in done.err) == (1, True)


def test_text_after_a_word_is_never_dropped(anchor, endpoint, client, app, ann):
    key, value = f"{app}dsn", f"{word(ann)}@db/shop"
    assert b"other text follows" in run("put", key, value, ANCHOR_ENDPOINTS=endpoint).stderr
    client.put(key, value)
    for done in (
        anchor("get", key, ann.identity),
        anchor("reencrypt", key, ann.identity, ann.recipient),
    ):
        assert (done.code, done.out, "other text follows" in done.err) == (1, "", True)
    assert client.get(key) == value.encode()


def test_the_guard_advises_encrypt_for_a_file(anchor, app, key, tmp_path):
    (file := tmp_path / "in.env").write_text("pw=new\n")
    assert "'anchor.pyz encrypt'" in anchor("import", file, "--prefix", app).err
    assert "--recipient" in anchor("put", key, "new").err


def test_reencrypt_finds_the_secrets_in_large_files_too(offline, ann, bob, tmp_path):
    (tmp_path / "config/data").mkdir(parents=True)
    (tmp_path / "config/data/program").write_bytes(bytes(4 << 20))
    (large := tmp_path / "config/large").write_text("#" * (4 << 20) + f"\nPW={word(ann)}\n")
    (tmp_path / "config/pw").write_text(word(ann))
    done = offline("reencrypt", "--file=config", ann.identity, ann.recipient, bob.recipient)
    assert done.stdout == b"config/pw\nconfig/large\n2 values are re-encrypted\n"
    assert done.stderr == b""
    assert offline("decrypt", f"--file={large}", bob.identity).stdout.endswith(b"=%b\n" % SECRET)


@pytest.mark.parametrize("size", [3, 4 << 20])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_reencrypt_leaves_a_backup_or_a_database_intact(offline, ann, tmp_path, size, encoding):
    (tmp_path / "config").mkdir()
    (backup := tmp_path / "config/backup").write_bytes(
        content := word(ann).encode(encoding) + bytes(size)
    )
    (tmp_path / "config/pw").write_text(word(ann), encoding=encoding)
    done = offline("reencrypt", "--file=config", ann.identity, ann.recipient)
    assert (done.stdout, backup.read_bytes()) == (b"config/pw\n1 value is re-encrypted\n", content)
    assert b"backup was skipped" in done.stderr


def test_reencrypt_fails_for_a_secret_that_powershell_has_appended(offline, ann, tmp_path):
    (tmp_path / "config").mkdir()
    (tmp_path / "config/a.env").write_bytes(b"A=1\n" + f"B={word(ann)}\n".encode("utf-16-le"))
    done = offline("reencrypt", "--file=config", ann.identity, ann.recipient)
    assert done.returncode == 1
    assert b"config/a.env: the file mixes UTF-8 and UTF-16" in done.stderr


@pytest.mark.parametrize(
    ("before", "separator"),
    [("{} # ann: ", "\n"), ("{}", "\n"), ("{} # ann\n", ""), ("{}\nRECIPIENT=", "")],
)
def test_keygen_appends_its_key_on_a_new_line(ann, tmp_path, before, separator):
    (team := tmp_path / "team").write_text(before := before.format(ann.public))
    with team.open("ab") as output:
        command = [*COMMAND, "keygen", tmp_path / "new"]
        subprocess.run(command, stdout=output, env=environment(), check=True)
    public = (tmp_path / "new").read_text().split()[3]
    assert team.read_text() == f"{before}{separator}{public}\n"


def test_reencrypt_does_not_load_a_huge_text_file_of_a_directory(offline, ann, tmp_path):
    (tmp_path / "config").mkdir()
    (tmp_path / "config/app.log").write_bytes(word(ann).encode() + b"\n" * (64 << 20))
    done = offline("reencrypt", "--file=config", ann.identity, f"--recipient={ann.public}")
    assert done.returncode == 1
    assert b"config/app.log: it has more than 64 MiB" in done.stderr

"""Slips in a shell that would store or deliver a wrong value, and the similar uses that work."""

import json
import random
import shlex
import subprocess

import pytest

from anchor.cli.parse import parse_command_line
from anchor.cli.remote.secrets import has_stray_newline
from anchor.client.encryption import encrypt
from tests.cli.commands.secrets.secret_keys import SECRET, ann, key, opened
from tests.support.cli.in_process import anchor, app, client, endpoint
from tests.support.cli.processes import COMMAND, environment, on_terminal
from tests.support.docs.document import commands_in
from tests.support.docs.pages import ROOT

__all__ = ["anchor", "ann", "app", "client", "endpoint", "key"]

pytestmark = pytest.mark.system


@pytest.fixture
def shell(endpoint, app, ann, tmp_path):
    """Runs a script, in which ``$K`` is the test's key and ``$R`` the flag that encrypts."""
    (program := tmp_path / "anchor.pyz").write_text(f'#!/bin/sh\nexec {shlex.join(COMMAND)} "$@"\n')
    program.chmod(0o755)
    (tmp_path / "empty").touch()
    variables = environment(
        ANCHOR_ENDPOINTS=endpoint, K=f"{app}pw", R=ann.recipient, GIT_CONFIG_GLOBAL="/dev/null"
    )

    def run(script):
        return subprocess.run(
            ["bash", "-ec", script], cwd=tmp_path, env=variables, stdin=subprocess.DEVNULL,
            capture_output=True, text=True, timeout=60, check=False,
        )  # fmt: skip

    return run


@pytest.mark.parametrize(
    ("script", "advice"),
    [
        ("false | ./anchor.pyz put $K", "to store an empty value"),
        ("false | ./anchor.pyz put $K -", "to store an empty value"),
        ("./anchor.pyz put $K $UNSET", "to store an empty value"),
        ("false | ./anchor.pyz put $K $R", "the secret is empty"),
        ('./anchor.pyz put $K "$(false)" $R', "the secret is empty"),
        ("./anchor.pyz put $K $R < empty", "the secret is empty"),
        ("false | ./anchor.pyz encrypt $R", "the secret is empty"),
        ("echo pw | ./anchor.pyz encrypt $R", "--keep-newline"),
        ("echo pw | ./anchor.pyz put $K $R", "--keep-newline"),
        ("mkdir d; echo pw > d/pw; ./anchor.pyz import d --prefix ${K%pw} $R", "--keep-newline"),
    ],
)
def test_a_missing_value_or_a_stray_newline_changes_nothing(shell, client, app, script, advice):
    client.put(f"{app}pw", "old")
    done = shell(script)
    assert (done.returncode, done.stdout, client.get(f"{app}pw")) == (1, "", b"old")
    assert advice in done.stderr


@pytest.mark.parametrize(
    ("script", "value"),
    [
        ("./anchor.pyz put $K ''", b""),
        ("./anchor.pyz put $K '' -m 'without the fast path'", b""),
        ("./anchor.pyz put $K < empty", b""),
        ("echo pw | ./anchor.pyz put $K", b"pw\n"),
    ],
)
def test_a_plain_value_may_be_empty_or_end_with_a_newline(shell, client, app, script, value):
    assert (shell(script).stderr, client.get(f"{app}pw")) == ("", value)


@pytest.mark.parametrize(
    ("script", "secret"),
    [
        ("echo pw | ./anchor.pyz put $K $R --keep-newline", b"pw\n"),
        (r"printf '\377%030d\n' 0 | ./anchor.pyz put $K $R", b"\xff" + b"0" * 30 + b"\n"),
        (r"printf 'a\nb\n' | ./anchor.pyz encrypt $R | ./anchor.pyz put $K", b"a\nb\n"),
        ("mkdir d; echo >d/pw; ./anchor.pyz import d --prefix ${K%pw} $R --keep-newline", b"\n"),
        ("echo pw= > a.env; ./anchor.pyz import a.env --prefix ${K%pw} $R", b""),
    ],
)
def test_a_secret_keeps_all_of_its_bytes(shell, client, app, ann, script, secret):
    assert shell(script).returncode == 0
    assert opened(client, f"{app}pw", ann) == secret


def test_only_a_line_of_text_has_a_stray_newline(ann):
    plan, choices = parse_command_line(["encrypt", ann.recipient], {}, "anchor"), random.Random(1)
    for _ in range(500):
        line = "".join(choices.choices("aZ9 $'\\äß密", k=choices.randrange(20))).encode()
        assert not has_stray_newline(plan, line), line
        for ending in b"\n", b"\r\n", b"\r":
            assert has_stray_newline(plan, line + ending), line
            for other in choices.randbytes(31), line + b"\nx":
                assert not has_stray_newline(plan, other + ending), other


@pytest.mark.parametrize(
    "script",
    [
        'pw=$(./anchor.pyz get $K); echo "$pw"',
        "./anchor.pyz get $K > empty",
        "./anchor.pyz export --prefix ${K%pw} --format yaml empty",
        "./anchor.pyz export --prefix ${K%pw} --format dir out",
    ],
)
def test_a_program_gets_no_ciphertext(shell, key, tmp_path, script):
    done = shell(script)
    assert (done.returncode, done.stdout, (tmp_path / "empty").read_text()) == (1, "", "")
    assert not (tmp_path / "out").exists()
    assert f"{key} is encrypted; pass --identity" in done.stderr


def test_get_still_tests_for_a_secret_and_shows_it(shell, endpoint, client, key, tmp_path):
    stored = client.get(key)
    assert shell("./anchor.pyz get $K >/dev/null || ./anchor.pyz put $K new $R").returncode == 0
    assert shell("./anchor.pyz get $K --no-decrypt").stdout.encode() == stored == client.get(key)
    assert on_terminal(endpoint, tmp_path, "get", key) == (0, f"{stored.decode()}\r\n")


@pytest.fixture
def url(ann):
    return f"postgres://shop:{encrypt(SECRET, [ann.public]).decode()}@db/shop"


@pytest.mark.parametrize(
    "command", ["put $K {url}", "import in.env --prefix ${{K%pw}}", "txn txn.json"]
)
def test_a_word_in_a_url_is_stored_only_on_request(shell, client, app, url, tmp_path, command):
    (tmp_path / "in.env").write_text(f"pw={url}\n")
    (tmp_path / "txn.json").write_text(json.dumps({"then": [{"put": f"{app}pw", "value": url}]}))
    script = f"./anchor.pyz {command.format(url=url)}"
    done = shell(script)
    assert (done.returncode, client.get(f"{app}pw")) == (1, None)
    assert "has an encrypted value inside" in done.stderr
    assert shell(f"{script} --allow-ciphertext").returncode == 0
    assert client.get(f"{app}pw") == url.encode()


def test_a_word_in_a_url_is_neither_encrypted_nor_added_by_an_edit(shell, client, app, url):
    assert "contains a ciphertext" in shell(f"printf {url} | ./anchor.pyz encrypt $R").stderr
    edit = f"TMPDIR=. VISUAL='printf {url} >>' ./anchor.pyz edit $K"
    assert (shell(edit).returncode, client.get(f"{app}pw")) == (1, None)
    client.put(f"{app}pw", url)
    assert (shell(edit).returncode, client.get(f"{app}pw")) == (0, url.encode() * 2)


@pytest.mark.parametrize("count", [1, 4])
@pytest.mark.parametrize("flags", [(), ("--prefix=",)])
def test_an_export_always_imports(anchor, client, app, url, tmp_path, count, flags):
    sops = "ENC[AES256_GCM,data:AAAA,iv:AAAA,tag:AAAA,type:str]"
    values = [each.encode() for each in (url, sops, url[16:100], "")][:count]
    for number, value in enumerate(values):
        client.put(f"{app}{number}", value)
    assert anchor("export", tmp_path / "saved", "--prefix", app).code == 0
    assert anchor("del", "--prefix", app).code == 0
    assert anchor("import", tmp_path / "saved", *flags).code == 0
    assert [each.value for each in client.items(app)] == values


def recipe(heading):
    """Return the commands of a section of the page on secrets."""
    commands = commands_in((ROOT / "anchor/manual/secrets.md").read_text())
    return "\n".join(each.text for each in commands if each.heading == heading)


def test_the_recipe_for_diffs_leaves_no_plain_text_for_an_editor_to_stage(shell, ann, tmp_path):
    (tmp_path / "shop.env").write_bytes(b"DB_PASSWORD=%b\n" % encrypt(SECRET, [ann.public]))
    (tmp_path / "my.key").symlink_to(ann.file)
    shell("git init; git add shop.env; git -c user.name=a -c user.email=a@example.com commit -m a")
    assert (
        f"+DB_PASSWORD={SECRET.decode()}" in shell(recipe("Reading secrets and their diffs")).stdout
    )
    assert shell("git show --textconv :shop.env").stdout == (tmp_path / "shop.env").read_text()


def test_the_recipe_for_sops_leaves_nothing_in_clear(shell, client, ann, tmp_path):
    (tmp_path / "recipients.txt").write_text(ann.public)
    (tmp_path / "old.env").write_text(
        "SECRET_KEY=a\nDATABASE_URL=b\nDB_PASSWORD=c\nTOKEN=d\nUNSET=\n"
    )
    moved = shell('sops() { cat "$2"; }\n' + recipe("Moving from sops, dotenvx or ansible-vault"))
    assert moved.returncode == 0, moved.stderr
    secrets = [opened(client, each.key, ann) for each in client.items("billing/")]
    assert sorted(secrets) == [b"", b"a", b"b", b"c", b"d"]
    assert (tmp_path / "billing.env").read_text().count("anchor-age-v1:") == 5


def test_the_recipe_for_a_file_adds_no_line_if_encrypt_fails(shell, ann, tmp_path):
    (tmp_path / "recipients.txt").write_text(ann.public[:-1])
    lines = recipe("Keeping settings and secrets in one file").partition("./anchor.pyz import")[0]
    assert "recipients.txt" in shell(f"exec <<< pw\n{lines}").stderr
    assert (tmp_path / "shop.env").read_text() == "POOL=20\n"

"""Encrypted values in the subcommands that read and write keys."""

import json
import os
import re
import subprocess
from base64 import b64decode, b64encode
from functools import partial

import pytest

from anchor.cli import quick
from anchor.cli.commands.secrets import reencrypt
from anchor.cli.planned_writes import writer
from anchor.client import DecryptionError, Refused
from anchor.client.core.operations import Operations
from anchor.client.encryption import decrypt, encrypt
from anchor.client.http.pool import ConnectionPool
from anchor.conventions.text import ENCRYPTED_PREFIX, ENCRYPTION_MARKER
from tests.cli.commands.secrets.secret_keys import SECRET, ann, bob, key, opened
from tests.support.backup.location_keys import age_program
from tests.support.cli.in_process import anchor, app, client, endpoint
from tests.support.cli.processes import run
from tests.support.client.fakes import FakeNode

__all__ = ["anchor", "ann", "app", "bob", "client", "endpoint", "key"]

pytestmark = pytest.mark.system


@pytest.fixture
def shell(endpoint, tmp_path):
    return partial(run, cwd=tmp_path, ANCHOR_ENDPOINTS=endpoint)


def test_keys_and_values_are_exchanged_with_the_real_age(shell, client, app, tmp_path):
    public, content = shell("keygen", "key").stdout, bytes(range(256))
    assert shell("keygen", "key").returncode == 1
    assert (tmp_path / "key").stat().st_mode & 0o777 == 0o600
    (tmp_path / "team").write_bytes(b"# ann\r\n\n" + public)
    assert shell("put", app, "--recipients-file=team", stdin=content).stdout == b"OK\n"
    file = b64decode(shell("get", app, "--no-decrypt").stdout.removeprefix(ENCRYPTION_MARKER))
    age = partial(subprocess.check_output, cwd=tmp_path)
    assert age([age_program(), "-d", "-i", "key"], input=file) == content
    file = age([age_program(), "-r", public.strip()], input=SECRET)
    client.put(app, ENCRYPTION_MARKER + b64encode(file))
    assert shell("get", app, ANCHOR_IDENTITY="key").stdout == SECRET
    client.put(app, file)
    assert shell("get", app, "--identity=key").stdout == file


@pytest.mark.parametrize(
    "line",
    [
        "get {}pw",
        "get {}pw --json",
        "get --prefix {}",
        "export --prefix {}",
        "export --prefix {} --format env",
    ],
)
def test_a_read_decrypts_only_with_an_identity(anchor, client, app, key, ann, bob, line):
    read, stored = partial(anchor, *line.format(app).split()), client.get(key).decode()
    assert SECRET.decode() in read(ann.identity).out
    is_for_programs = line in {"get {}pw", "export --prefix {} --format env"}
    done = read()
    assert (done.code, stored in done.out) == ((1, False) if is_for_programs else (0, True))
    assert stored in read(ann.identity, "--no-decrypt").out
    wrong = read(bob.identity)
    assert (wrong.code, wrong.out) == (1, "")
    assert f"cannot decrypt the key '{key}'" in wrong.err


def test_every_truncation_is_an_error(ann):
    value = encrypt(SECRET, [ann.public])
    for size in range(len(ENCRYPTED_PREFIX), len(value)):
        with pytest.raises(DecryptionError, match="truncated"):
            decrypt("k", value[:size], ann.file)


def test_an_identity_from_a_pipe_decrypts_many_values(ann):
    reader, writer = os.pipe()
    with os.fdopen(reader):
        os.write(writer, ann.file.read_bytes())
        os.close(writer)
        for plain in (b"", SECRET):
            assert decrypt("k", encrypt(plain, [ann.public]), f"/dev/fd/{reader}") == plain


def test_a_misplaced_private_key_is_not_printed(shell, key, ann):
    private = ann.file.read_text().split()[-1]
    for done in (
        shell("get", key, ANCHOR_IDENTITY=private),
        shell("put", key, "v", "--recipient", private),
        shell("put", key, "v", "--recipients-file=ann"),
    ):
        assert b"private key" in done.stderr
        assert private[16:30].encode() not in done.stderr


@pytest.mark.parametrize(
    "line",
    [
        "put {key} plain",
        "put {key} plain --ttl 1h",
        "put {key} plain --if-revision {revision}",
        "put {key} -",
        "txn txn.json",
        "txn nulls.json",
        "import nulls.jsonl",
        "import nulls.jsonl --prefix=",
        "import few.jsonl",
        "import many.jsonl",
        "import few.jsonl --prefix=",
        "undo {revision} --yes",
        "revert {key} --to {before} --yes",
    ],
)
def test_plain_text_replaces_a_secret_only_on_request(shell, client, app, ann, tmp_path, line):
    key = f"{app}pw"
    before = client.put(key, "plain").revision
    revision = client.put(key, encrypt(SECRET, [ann.public])).revision
    names = [*(f"{app}a{number}" for number in range(300)), key]
    lines = [json.dumps({"key": name, "value": "plain"}) + "\n" for name in names]
    (tmp_path / "few.jsonl").write_text("".join(lines[-2:]))
    (tmp_path / "many.jsonl").write_text("".join(lines))
    (tmp_path / "txn.json").write_text(json.dumps({"then": [{"put": key, "value": "plain"}]}))
    unset = dict.fromkeys(("key_encoding", "encoding", "ttl", "session"))
    steps = [{"delete": f"{app}a", "value": None}, {"put": key, "value": "plain", **unset}]
    (tmp_path / "nulls.json").write_text(json.dumps({"then": steps, "else": None}))
    others = {"delete": f"{app}base64", **unset}, {"key": key, "value": "plain", **unset}
    (tmp_path / "nulls.jsonl").write_text("".join(json.dumps(each) + "\n" for each in others))
    words = line.format(key=key, before=before, revision=revision).split()
    large = bytes(3 << 20) if "-" in words else None  # fits no transaction
    done = shell(*words, stdin=large)
    assert done.returncode == 4, done.stderr
    assert f"{key} is encrypted".encode() in done.stderr
    assert client.revision_at("now") == revision
    assert shell(*words, "--allow-plain", stdin=large).returncode == 0
    assert client.get(key) == (large or b"plain")


@pytest.mark.parametrize(
    ("step", "reason"),
    [
        ('{"put": "a", "value": 1}', 'then[0]: a put needs a "value", which is text'),
        ('{"put": "a", "value": "", "encoding": "hex"}', "then[0]: an encoding is utf-8 or base64"),
        ("[]", "then[0]: it is not a JSON object"),
        ("{", "not JSON"),
    ],
)
def test_txn_sends_nothing_that_its_guard_cannot_read(step, reason):
    body = f'{{"then": [{step}, {{"put": "secret", "value": "plain"}}]}}'.encode()
    with FakeNode([]) as node:
        done = run("txn", f"--endpoints={node.endpoint}", stdin=body)
    assert (done.returncode, node.seen) == (1, [])
    assert reason in done.stderr.decode()


def test_a_line_with_null_fields_is_encrypted(anchor, client, app, ann, tmp_path):
    line = {"key": app, "value": "plain", "key_encoding": None, "encoding": None, "ttl": None}
    (file := tmp_path / "nulls.jsonl").write_text(json.dumps(line) + "\n")
    assert anchor("import", file, ann.recipient).code == 0
    assert opened(client, app, ann) == b"plain"


@pytest.mark.parametrize("line", ["undo {revision}", "revert {key} --to {before}"])
def test_taking_back_new_recipients_warns_before_it_writes(anchor, client, key, bob, line):
    before = client.revision_at("now")
    revision = client.put(key, encrypt(SECRET, [bob.public])).revision
    words = line.format(key=key, before=before, revision=revision).split()
    assert "run reencrypt" in anchor(*words, "--dry-run").err
    done = anchor(*words, "--yes")
    assert (done.code, "restores 1 encrypted value " in done.err) == (0, True)
    client.put(f"{key}-hint", "plain")
    revision = client.put(f"{key}-hint", "other").revision
    assert "reencrypt" not in anchor("undo", revision, "--yes").err


@pytest.mark.parametrize(("count", "size_bytes"), [(5000, 0), (7, 3 << 20)], ids=["many", "large"])
def test_the_guard_reads_only_the_keys_that_are_written(
    anchor, client, app, key, tmp_path, monkeypatch, count, size_bytes
):
    names = [f"{app}new/{number}" for number in range(count)]
    for name in names if size_bytes else ():
        client.put(name, bytes(size_bytes))
    file = tmp_path / "in.jsonl"
    file.write_text(
        "".join(json.dumps({"key": each, "value": ""}) + "\n" for each in [*names, key])
    )
    targets, call = [], Operations._call

    def record(self, request, *rest, **options):
        targets.append(request.path)
        return call(self, request, *rest, **options)

    monkeypatch.setattr(Operations, "_call", record)
    assert f"{key} is encrypted" in anchor("import", file).err
    assert all(re.search(r"limit=1\b", each) for each in targets if "prefix=" in each)
    assert 0 < targets.count("/txn") <= 8  # The first 4,096 keys are in an empty prefix.


@pytest.mark.parametrize("position", [127, 128, 129])
def test_the_guard_finds_a_secret_at_the_edge_of_a_batch(anchor, app, key, tmp_path, position):
    names = [*(f"{app}a{number}" for number in range(position)), key]
    file = tmp_path / "in.jsonl"
    file.write_text("".join(json.dumps({"key": each, "value": ""}) + "\n" for each in names))
    done = anchor("import", file)
    assert (done.code, f"{key} is encrypted" in done.err) == (4, True)


@pytest.fixture
def plain_file(key, tmp_path):
    """An input that would replace the secret with plain text."""
    (file := tmp_path / "in.jsonl").write_text(json.dumps({"key": key, "value": "plain"}) + "\n")
    return file


def refuse_reads(monkeypatch, status, is_refused):
    """Let the requests that ``is_refused`` selects fail with this status."""
    call = Operations._call

    def refuse(self, request, *rest, **options):
        if is_refused(request):
            raise Refused("injected", "injected", status)
        return call(self, request, *rest, **options)

    monkeypatch.setattr(Operations, "_call", refuse)


@pytest.mark.parametrize("status", [403, 413])
def test_the_guard_reads_each_key_if_its_batch_is_rejected(
    anchor, client, key, ann, plain_file, monkeypatch, status
):
    refuse_reads(monkeypatch, status, lambda request: request.path == "/txn")
    done = anchor("import", plain_file)
    assert (done.code, f"{key} is encrypted" in done.err) == (4, True)
    assert opened(client, key, ann) == SECRET


def test_the_guard_does_not_take_an_outage_for_the_absence_of_secrets(
    anchor, client, key, ann, plain_file, monkeypatch
):
    with monkeypatch.context() as outage:
        refuse_reads(outage, 500, lambda request: request.path.startswith(("/txn", "/kv/")))
        done = anchor("import", plain_file)
    assert opened(client, key, ann) == SECRET
    assert (done.code != 0, "injected" in done.err) == (True, True)


@pytest.mark.parametrize("old", [b"", b"zebra", b"anchor-age-v1:x", ENCRYPTED_PREFIX[:-1] + b"y"])
def test_a_value_that_only_resembles_a_secret_is_replaced(anchor, client, app, old):
    assert quick.ENCRYPTED_PREFIX == ENCRYPTED_PREFIX
    revision = client.put(app, old).revision
    assert anchor("put", app, "new").code == 0
    assert (client.get(app), client.revision_at("now")) == (b"new", revision + 1)


def test_only_the_flag_makes_an_export_for_a_copy_plain(anchor, key, bob, monkeypatch):
    assert anchor("put", key, "new", bob.recipient).code == 0
    monkeypatch.setenv("ANCHOR_IDENTITY", bob.identity.partition("=")[2])
    assert anchor("get", key).out == "new"
    assert ENCRYPTED_PREFIX.decode() in anchor("export", "--prefix", key).out


def test_ciphertext_is_copied_but_never_encrypted_twice(shell, client, key, bob):
    copy = encrypt(b"new", [bob.public])
    assert b"already encrypted" in shell("put", key, copy, bob.recipient).stderr
    assert shell("put", key, copy).returncode == 0
    assert shell("import", "-", stdin=shell("export", "--prefix", key).stdout).returncode == 0
    assert opened(client, key, bob) == b"new"


@pytest.mark.parametrize("flags", [[], ["--prefix="]])
def test_import_encrypts_for_all_recipients(anchor, client, key, ann, bob, tmp_path, flags):
    file = tmp_path / "in.jsonl"
    file.write_text(json.dumps({"key": key, "value": "/w==", "encoding": "base64"}) + "\n\n")
    assert anchor("import", file, ann.recipient, bob.recipient, *flags).code == 0
    assert opened(client, key, ann) == opened(client, key, bob) == b"\xff"
    assert json.loads(anchor("export", "--prefix", key, bob.identity).out)["value"] == "/w=="


@pytest.mark.parametrize(
    ("ending", "code"), [("true", 0), ("false", 1), ("kill -HUP $PPID; true", 129)]
)
def test_edit_leaves_no_plain_text_behind(shell, client, key, ann, tmp_path, ending, code):
    (temporary := tmp_path / "tmp").mkdir()
    editor = f'echo ! >> "$1"; cp "$1" "$1~"; {ending}'
    done = shell("edit", key, ann.identity, ann.recipient, VISUAL=editor, TMPDIR=str(temporary))
    assert done.returncode == code
    assert opened(client, key, ann) == (SECRET if code else SECRET + b"!")
    kept = [each for each in temporary.rglob("*") if each.is_file()]
    assert len(kept) == bool(code)
    for file in kept:
        assert (SECRET in file.read_bytes(), bytes(file) in done.stderr) == (False, True)
        assert shell("decrypt", ann.identity, stdin=file.read_bytes()).stdout == SECRET + b"!"


def test_edit_needs_both_keys_and_converts_a_plain_value(shell, client, key, ann):
    edit = partial(shell, "edit", key, VISUAL="true")
    assert b"needs --recipient" in edit(ann.identity).stderr
    assert b"no identity" in edit(ann.recipient).stderr
    assert edit(ann.identity, ann.recipient).stdout == b"unchanged\n"
    client.put(key, "plain")
    assert edit(ann.recipient).stdout == b"OK\n"
    assert opened(client, key, ann) == b"plain"


def test_edit_takes_the_configured_recipients_only_for_a_secret(shell, client, key, ann, tmp_path):
    (tmp_path / "client.toml").write_text('identity = "ann"\nrecipients-file = "team"')
    edit = partial(shell, "edit", key, "--config=client.toml", VISUAL='echo ! >> "$1"; true')
    assert b"team: cannot read it" in edit().stderr
    (tmp_path / "team").write_text(ann.public)
    assert edit().returncode == 0
    assert opened(client, key, ann) == SECRET + b"!"
    client.put(key, "plain")
    assert (edit().returncode, client.get(key)) == (0, b"plain!")


def test_reencrypt_keeps_a_concurrent_write(anchor, client, app, key, ann, bob, monkeypatch):
    def before(name, plain):
        function = getattr(reencrypt, name)

        def call_late(*arguments):
            monkeypatch.setattr(reencrypt, name, function)
            client.put(key, encrypt(plain, [ann.public]), ttl=3600)
            return function(*arguments)

        monkeypatch.setattr(reencrypt, name, call_late)

    before("transaction", b"outdated")
    before("save_edit", b"rotated")
    client.put(f"{app}host", "db1")
    done = anchor("reencrypt", app, ann.identity, bob.recipient)
    assert done.out == f"{key}\n1 value is re-encrypted\n"
    assert (opened(client, key, bob), client.get(f"{app}host")) == (b"rotated", b"db1")
    assert client.entry(key).expires
    assert anchor("get", key, ann.identity).code == 1


def test_reencrypt_leaves_what_is_no_secret_any_more(anchor, client, app, ann, bob, monkeypatch):
    def send_late(batch):
        client.put(f"{app}plain", "text")
        client.delete(f"{app}gone")
        return writer.transaction(batch)

    for name in ("gone", "kept", "plain"):
        client.put(app + name, encrypt(SECRET, [ann.public]), ttl=3600)
    monkeypatch.setattr(reencrypt, "transaction", send_late)
    done = anchor("reencrypt", app, ann.identity, bob.recipient)
    assert done.out == f"{app}kept\n1 value is re-encrypted\n"
    assert (client.get(f"{app}gone"), client.get(f"{app}plain")) == (None, b"text")
    assert opened(client, f"{app}kept", bob) == SECRET


def test_reencrypt_needs_one_request_and_revision_for_a_batch(
    anchor, client, app, ann, bob, monkeypatch
):
    secrets = {f"{app}{number:03}": b"secret %d" % number for number in range(300)}
    lines = (
        {"key": key, "value": encrypt(each, [ann.public]).decode()} for key, each in secrets.items()
    )
    client.load("\n".join(map(json.dumps, lines)))
    before, targets, call = client.revision_at("now"), [], ConnectionPool.exchange

    def record(pool, node, request, *rest):
        targets.append(request.path.partition("?")[0])
        return call(pool, node, request, *rest)

    with monkeypatch.context() as patch:
        patch.setattr(ConnectionPool, "exchange", record)
        done = anchor("reencrypt", app, ann.identity, bob.recipient)
    assert done.out.splitlines() == [*secrets, "300 values are re-encrypted"]
    assert [each for each in targets if each != "/sessions"] == ["/kv", "/txn", "/txn", "/txn"]
    changes = list(client.log(app, since=before))
    assert {(each.revision - before, each.message) for each in changes} == {
        (number, "Re-encrypt") for number in (1, 2, 3)
    }
    assert {key: opened(client, key, bob) for key in secrets} == secrets


def test_reencrypt_keeps_each_ttl_and_lease_in_a_batch(anchor, client, app, key, ann, bob):
    def lifetimes():
        return [
            (each.session, round(each.seconds_left or 0, -3)) for each in client.keys(app).entries
        ]

    session = client.administer("POST", "/sessions", {"ttl_seconds": 2000})["session"]
    value = client.get(key).decode()
    client.load(json.dumps({"key": f"{app}leased", "value": value, "session": session}))
    revision = client.put(f"{app}timed", value, ttl=3000).revision
    before = lifetimes()
    assert before == [(session[:16], 2000), (None, 0), (None, 3000)]
    assert anchor("reencrypt", app, ann.identity, bob.recipient).code == 0
    assert lifetimes() == before
    assert [each.mod_revision for each in client.items(app)] == [revision + 1] * 3


def test_reencrypt_writes_a_value_that_fits_no_transaction(
    anchor, client, app, key, ann, bob, monkeypatch
):
    monkeypatch.setattr(writer, "MAX_TRANSACTION_BYTES", 100)
    monkeypatch.setattr(reencrypt, "transaction", None)
    assert anchor("reencrypt", app, ann.identity, bob.recipient).code == 0
    assert opened(client, key, bob) == SECRET


def test_reencrypt_writes_nothing_unless_it_can_decrypt_all(anchor, client, app, key, ann, bob):
    revision = client.put(f"{key}2", encrypt(SECRET, [bob.public])).revision
    assert f"'{key}2'" in anchor("reencrypt", app, ann.identity, ann.recipient).err
    assert client.revision_at("now") == revision

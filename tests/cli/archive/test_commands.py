"""The commands that read an archive, as processes."""

import json
import os
import signal
import subprocess

import pytest

from anchor.client.encryption import encrypt
from anchor.fsm import Lifetime, Write
from tests.support.backup.location_keys import new_identity
from tests.support.backup.replay_archives import Archived, alter
from tests.support.cli.processes import COMMAND, environment, run

pytestmark = pytest.mark.system


@pytest.fixture
def old(tmp_path):
    archived = Archived(tmp_path / "archive", recipients=[new_identity(tmp_path / "key")])
    archived.backup()
    archived.put(2, b"app/a")
    archived.execute(Write(b"app/\xff", b"\xff"), Write(b"app/t", b"", lifetime=Lifetime(9000)))
    archived.segment()
    archived.put(5, b"app/a")
    archived.put(6, b"app/ab")
    archived.last_segment = archived.segment()
    return archived


@pytest.fixture
def anchor(old):
    def run_there(command, code=0):
        done = run(*command.split(), cwd=old.path.parent)
        assert done.returncode == code, done.stderr
        assert b"Traceback" not in done.stderr
        return done.stdout.decode(), done.stderr.decode()

    return run_there


def test_info_shows_the_periods_and_what_was_verified(old, anchor):
    period = "2023-11-14T22:13:21.000Z  2023-11-14T22:13:25.000Z  1              6\n"
    assert f"{period}Not verified: 3 files are encrypted" in anchor("snapshot info archive")[0]
    assert f"{period}All of it was verified" in anchor("snapshot info archive --identity key")[0]
    alter(old.last_segment)
    (cluster,) = json.loads(anchor("snapshot info archive --identity key --json", 1)[0])["clusters"]
    assert old.last_segment.name in cluster.pop("problems")[0]
    assert cluster == {
        "cluster_id": old.cluster_id,
        "timeline": 1,
        "verified": False,
        "backups": 1,
        "segments": 2,
        "periods": [
            {
                "from_time": "2023-11-14T22:13:21.000Z",
                "to_time": "2023-11-14T22:13:23.000Z",
                "from_revision": 1,
                "to_revision": 4,
            }
        ],
        "gaps": [],
    }


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        ("archive", 1, "pass the private key with --identity FILE"),
        ("archive --identity key --to 2999-01-01", 1, "outside the archive, which has revision 1"),
        ("archive --to 03/01/2026", 2, "ambiguous"),
        ("archive --to 2026-03-01 09:30", 2, "needs quotes"),
        ("key --to 5", 2, "--to: key is one backup"),
        ("key --users old", 2, "--users: key is one backup"),
        ("nowhere --to 5", 1, "nowhere: No such file"),
        (".", 1, "holds no backups"),
    ],
)
def test_a_refused_restore_creates_nothing(anchor, tmp_path, words, code, message):
    assert message in anchor(f"snapshot restore {words} --id new --dir new", code)[1]
    assert not (tmp_path / "new").exists()


def test_log_and_export_need_no_cluster(anchor, tmp_path):
    options = "--archive archive --identity key"
    output, _ = anchor(f"log app/a --exact --json --values --limit 1 {options}")
    change = json.loads(output)
    assert (change["revision"], change["time"], change["author"], change["value"]) == (
        (5, "2023-11-14T22:13:24.000Z", "ann", "5")
    )
    assert len(anchor(f"log --since 2 {options}")[0].splitlines()) == 4
    output, errors = anchor(f"export --prefix app/ --at 4 {options}")
    assert [json.loads(line)["value"] for line in output.splitlines()] == ["2", "/w=="]
    assert "as of revision 4" in errors
    assert "outside the archive" in anchor(f"export out.jsonl --at 7 {options}", 1)[1]
    assert not (tmp_path / "out.jsonl").exists()
    assert "requires --archive" in anchor("log --identity key", 2)[1]


def test_the_identity_of_an_archive_need_not_decrypt_its_secrets(old, anchor, tmp_path):
    secret = encrypt(b"hunter2", [new_identity(tmp_path / "other")])
    old.execute(Write(b"shop/password", secret))
    old.segment()
    output, errors = anchor("export --prefix shop/ --archive archive --identity key")
    assert json.loads(output)["value"] == secret.decode()
    assert "1 value stays encrypted" in errors


@pytest.mark.parametrize("interrupt", [signal.SIGTERM, None])
def test_scratch_data_is_removed_after_a_signal_or_a_closed_pipe(old, tmp_path, interrupt):
    old.execute(*(Write(b"%d" % number, b"x" * 100_000) for number in range(20)))
    old.segment()
    scratch = tmp_path / "scratch"
    scratch.mkdir()
    command = [*COMMAND, "export", f"--archive={old.path}", f"--identity={tmp_path / 'key'}"]
    variables = environment(TMPDIR=str(scratch))
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=variables) as process:
        os.read(process.stdout.fileno(), 1)
        assert [*scratch.iterdir()]
        if interrupt:
            process.send_signal(interrupt)
            process.stdout.read()
    assert process.returncode == (128 + interrupt if interrupt else 1)
    assert not [*scratch.iterdir()]

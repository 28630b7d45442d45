"""What a restore reports and asks about later changes of access."""

import io
import re
from contextlib import closing

import pytest

from anchor.backup.replay.access_choice import AccessChoice
from anchor.cli.archive import users
from anchor.cli.commands.backups import snapshot
from anchor.cli.parse import parse_command_line
from anchor.fsm import StateMachine
from anchor.security.permissions import ALL_KEYS, Permissions, prefix_range, single_key_range
from anchor.security.users import NO_PASSWORD, Token, User, encode_role
from anchor.storage.directory import DataDirectory
from tests.support.backup.replay_archives import Archived
from tests.support.security.issuers import FakeIssuer

ADMIN = User(Permissions(administers=True)).encode()


def test_each_kind_of_change_is_described():
    old = {
        b"auth-enabled": b"{}",
        b"user/ann": ADMIN,
        b"user/bob": ADMIN,
        b"user/carol": User().encode(),
        b"user/same": ADMIN,
        b"role/app": encode_role(Permissions(reads=(single_key_range(b"a"), (b"b", b"x")))),
        b"token/01": Token("ann").encode(),
    }
    new = {
        b"user/ann": User(Permissions(reads=(prefix_range(b"app/"),))).encode(),
        b"user/carol": User(password=NO_PASSWORD).encode(),
        b"identity/carol": b"{}",
        b"removed/carol": b'{"time_ms":1}',
        b"user/eve\n": User(roles=("app",)).encode(),
        b"user/same": ADMIN,
        b"role/app": encode_role(Permissions(writes=(ALL_KEYS,))),
        b"token/02": Token("same").encode(),
        b"future/kind": b"{}",
        b"blocked/corp:dan": b"{}",
    }
    assert users.describe_changes(old, new) == [
        "authentication: disabled",
        "user ann: gains read prefix app/; loses admin",
        "user bob: removed",
        "user carol: removed and added again; password changed; earlier certificates revoked",
        "user eve\\n: added; gains role app",
        "name corp:dan: blocked",
        "role app: gains write all keys; loses read from b to x, read key a",
        "token of ann: 01 revoked",
        "token of same: 02 added",
        "record future/kind: changed",
    ]


def test_a_replaced_key_of_an_issuer_is_shown_although_it_has_the_same_id(capsys):
    old, new = (dict([FakeIssuer(algorithm=each).record()]) for each in ("ES256", "EdDSA"))
    (line,) = users.describe_changes(old, new)
    assert re.fullmatch(r"issuer corp: gains key k1 \(\w+\); loses key k1 \(\w+\)", line)
    assert users.choose_records(AccessChoice(old, {}, new, "c"), "old") == {}
    assert "leaves out the issuer corp" in capsys.readouterr().err


@pytest.fixture
def restore(tmp_path, monkeypatch):
    """Restore an archive in which eve appears after revision 2. ``typed`` needs a terminal."""
    old = Archived(tmp_path / "archive")
    old.backup()
    old.fill([2, 3])
    old.set_access(user_eve=ADMIN)
    old.segment()
    monkeypatch.setattr("os.umask", int)

    def run(flags, typed):
        monkeypatch.setattr(users, "may_ask", lambda: typed is not None)
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(typed or b"")))
        words = ["snapshot", "restore", str(old.path), "--id=new", f"--dir={tmp_path}/new"]
        return snapshot.run(parse_command_line([*words, *flags.split()], {}, "anchor"))

    return run


@pytest.mark.costly
@pytest.mark.parametrize(
    ("flags", "typed", "keeps_eve", "warns"),
    [
        ("--to=2", None, True, True),
        ("--to=2", b"y\n", True, True),
        ("--to=2 --users=latest", b"", True, False),
        ("--to=2 --users=old", b"", False, False),
    ],
)
def test_a_later_user_is_always_named(restore, tmp_path, capsys, flags, typed, keeps_eve, warns):
    assert restore(flags, typed) == 0
    errors = capsys.readouterr().err
    assert "user eve: added; gains admin" in errors
    assert ("--users=old" in errors) == warns
    with closing(DataDirectory.open(tmp_path / "new", "new")) as directory:
        assert (b"user/eve" in StateMachine(directory.state).access()) == keeps_eve


def test_declining_creates_nothing(restore, tmp_path):
    assert restore("--to=2", b"\n") == 1
    assert not (tmp_path / "new").exists()


def test_there_is_no_question_without_a_later_change(restore, capsys):
    assert (restore("", b""), capsys.readouterr().err) == (0, "")

"""A restore neither opens the data, nor revives access, nor lets an empty cluster take over."""

import random
import shutil
import socket
from contextlib import closing

import pytest

from anchor.backup import restore as restore_module
from anchor.backup.locations import LocationError, Problem
from anchor.backup.locations.directory import DirectoryLocation
from anchor.backup.replay.access_choice import Timeline, decide_access
from anchor.fsm import SetAccess, StateMachine
from anchor.security.permissions import Permissions
from anchor.security.tls_marker import requires_tls
from anchor.security.users import Accounts, Token, User
from anchor.storage.directory import DataDirectory
from anchor.storage.errors import StorageError
from tests.cli.archive.restoring import accounts_in, administer
from tests.support.backup.location_keys import new_identity
from tests.support.backup.replay_archives import Archived
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.security.issuers import FakeIssuer

ADMIN = User(Permissions(administers=True)).encode()
FIRST_TLS_START = {"user_admin": ADMIN, "entered_ad": b"{}", "token_ad": Token("admin").encode()}


def set_permissive(old, record):
    old.execute(SetAccess(old.machine.access_version, ((b"~open/old", record),)))


@pytest.mark.parametrize("way", ["file", "name", "archive", "--to=2", "--to=2 --users=old"])
@pytest.mark.parametrize(
    ("records", "in_header", "is_marked"),
    [
        pytest.param(FIRST_TLS_START, True, True, id="strict"),
        pytest.param({}, True, True, id="strict without an admin token"),
        pytest.param(FIRST_TLS_START, None, True, id="secure in 0.11.0"),
        pytest.param(FIRST_TLS_START, False, False, id="back to plaintext"),
        pytest.param({"user_root": ADMIN, "auth-enabled": b"{}"}, None, False, id="passwords"),
        pytest.param({}, False, False, id="plain"),
    ],
)
def test_only_the_data_of_a_strict_cluster_is_marked(
    old, new, restore, capsys, way, records, in_header, is_marked
):
    old.set_access(user_ann=User().encode(), **records)
    backup = old.backup(requires_tls=in_header)
    old.fill([3, 4])
    sources = {"file": shutil.copy(backup, new.with_name("f")), "name": backup}
    flags = way.split() if way.startswith("--") else []
    assert restore(sources.get(way, old.path), *flags) == 0
    assert requires_tls(new) == is_marked
    assert ("starts only with --secure" in capsys.readouterr().out) == is_marked


@pytest.mark.parametrize("way", ["name", "--users=latest", "--users=old"])
@pytest.mark.parametrize("last_backup", ["plain", "permissive", "strict"])
def test_a_point_before_the_cluster_was_secured_is_marked(old, new, restore, way, last_backup):
    first = old.backup(requires_tls=False)
    old.set_access(**FIRST_TLS_START)
    set_permissive(old, b"{}")
    if last_backup == "permissive":
        old.backup(requires_tls=False)
    set_permissive(old, b"")
    old.segment()
    if last_backup == "strict":
        old.backup(requires_tls=True)
    assert (restore(first) if way == "name" else restore(old.path, "--to=2", way)) == 0
    assert requires_tls(new)


def test_the_marker_precedes_the_log_and_a_retry_decides_again(old, new, restore, monkeypatch):
    strict = old.backup(requires_tls=True).rename(new.with_name("strict"))
    plain = old.backup(requires_tls=False).rename(new.with_name("plain"))

    def fail(*_):
        raise StorageError("the power fails")

    with monkeypatch.context() as patch:
        patch.setattr(restore_module, "_start_log", fail)
        assert restore(strict) == 1
    assert requires_tls(new)
    assert restore(plain) == 0
    assert not requires_tls(new)


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + 12))
def test_a_backup_by_name_has_its_own_tokens_without_those_revoked_later(tmp_path, restore, seed):
    rng = random.Random(seed)
    is_continuous, is_encrypted = seed % 2 == 0, seed % 3 == 0
    recipients = [new_identity(tmp_path / "key")] if is_encrypted else []
    old, live, backups = Archived(tmp_path / "archive", recipients=recipients), set(), {}
    for step in range(8):
        revoked = {f"token_{each:02x}": b"" for each in sorted(live) if rng.random() < 0.3}
        old.set_access(**revoked, **{f"token_{step:02x}": Token("ann").encode()})
        live = {each for each in live if f"token_{each:02x}" not in revoked} | {step}
        old.put(step)
        if is_continuous:
            old.segment()
        if step == 3 or rng.random() < 0.3 or (step == 7 and not is_continuous):
            backups[old.backup(continuous=is_continuous)] = step, live
    backup = rng.choice([*backups][:-1] or [*backups])
    step, at_backup = backups[backup]
    assert restore(backup, *([f"--identity={tmp_path}/key"] if is_encrypted else [])) == 0
    assert {each[0] for each in accounts_in(tmp_path / "new").tokens} == at_backup & live
    with closing(DataDirectory.open(tmp_path / "new", "new")) as directory:
        assert StateMachine(directory.state).get(b"k").value == b"%d" % step


@pytest.fixture
def attacked(old):
    """A backup with ann's token, which is later revoked. Then an intruder becomes a user."""
    old.set_access(user_ann=ADMIN, token_01=Token("ann").encode())
    backup = old.backup()
    old.set_access(token_01=b"", user_eve=ADMIN, token_02=Token("eve").encode())
    old.segment()
    return backup


@pytest.mark.parametrize("is_link", [False, True])
def test_a_backup_by_name_takes_no_later_grant(attacked, new, restore, is_link):
    link = new.with_name("latest.backup")
    link.symlink_to(attacked)
    assert restore(link if is_link else attacked) == 0
    accounts = accounts_in(new)
    assert (set(accounts.users), accounts.tokens) == ({"ann"}, {})


ADD_ANN, REMOVE_ANN = {b"user/corp:ann": ADMIN}, {b"user/corp:ann": b""}
UNBLOCK_ANN = {b"blocked/corp:ann": b""}


@pytest.mark.parametrize("way", ["name", "--users=old", "--users=latest"])
@pytest.mark.parametrize(
    ("before", "after", "is_blocked"),
    [
        ([], [REMOVE_ANN], True),
        ([ADD_ANN], [REMOVE_ANN], True),
        ([ADD_ANN], [REMOVE_ANN, ADD_ANN, REMOVE_ANN], True),
        ([ADD_ANN], [REMOVE_ANN, ADD_ANN], False),
        ([ADD_ANN], [REMOVE_ANN, UNBLOCK_ANN], False),
    ],
)
def test_a_name_that_was_blocked_later_stays_blocked(
    old, new, restore, way, before, after, is_blocked
):
    administer(old, dict([FakeIssuer().record()]), *before)
    backup = old.backup()
    administer(old, *after)
    old.segment()
    assert (
        restore(backup, "--users=old") if way == "name" else restore(old.path, "--to=2", way)
    ) == 0
    assert accounts_in(new).is_blocked("corp:ann") == is_blocked


def test_only_a_successor_that_knew_of_a_block_lifts_it(old):
    allowed = administer(old, dict([FakeIssuer().record()]), ADD_ANN)
    blocked, unblocked = administer(old, REMOVE_ANN), administer(old, UNBLOCK_ANN)
    own = Timeline("own", allowed, blocked)

    def blocks(other):
        newest = other if other.is_successor else own
        choice = decide_access(own, [other], newest, [newest])
        return [Accounts.load(0, each).blocked_names() for each in (choice.old, choice.latest)]

    assert blocks(Timeline("rehearsal", blocked, unblocked)) == [["corp:ann"]] * 2
    assert blocks(Timeline("from an old file", allowed, allowed, True)) == [["corp:ann"]] * 2
    assert blocks(Timeline("successor", blocked, unblocked, True)) == [[], []]


def test_an_unreadable_location_fails_but_a_copy_of_the_backup_restores(
    attacked, new, restore, monkeypatch, capsys
):
    def deny(location, *_):
        raise LocationError(str(location), "Permission denied", Problem.DENIED)

    with monkeypatch.context() as patch:
        patch.setattr(DirectoryLocation, "list", deny)
        assert restore(attacked) == 1
    assert "copy it to another directory" in capsys.readouterr().err
    assert not new.exists()
    assert restore(shutil.copy(attacked, new.parent)) == 0
    assert set(accounts_in(new).tokens) == {b"\1"}


# Only these names resolve. 240.0.0.0/4 is reserved, so no interface has such an address.
HOSTS = {f"host{number}": [f"240.0.0.{number}"] for number in range(1, 5)} | {
    "alias4": ["240.0.0.4"],
    "first-three": ["240.0.0.1", "240.0.0.2", "240.0.0.3"],
    "all": ["240.0.0.1", "240.0.0.2", "240.0.0.3", "240.0.0.4"],
    "dual1": ["240.0.0.1", "2001:db8::1"],
    "dual2": ["240.0.0.2", "2001:db8::2"],
    "second-interface": ["127.0.0.1"],
}


@pytest.fixture
def restore_on_host4(old, restore, monkeypatch):
    resolve = socket.getaddrinfo

    def from_table(host, port, **options):
        addresses = HOSTS.get(host, [host])
        options["flags"] = socket.AI_NUMERICHOST
        return [found for each in addresses for found in resolve(each, port, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", from_table)
    backup = old.backup()

    def run(*flags, **variables):
        return restore(backup, "--host=0.0.0.0", *flags, ANCHOR_ADVERTISE="host4", **variables)

    return run


@pytest.mark.parametrize(
    ("peers", "expected", "is_refused"),
    [
        ("host1:7001,host2:7001,host3:7001", 3, True),
        ("host1:7001,host2:7001,host3:7001", None, True),
        ("host1:7001", 1, True),
        ("first-three:7001", 3, True),
        ("host4:7002,host4:7003,host4:7004", 3, True),
        ("host1:7001,host2:7001,host4:7001", 3, False),
        ("host1:7001,host2:7001,alias4:7001", 3, False),
        ("host1:7001,host2:7001,240.0.0.4:7001", 3, False),
        ("host1:7001,host2:7001,second-interface:7001", 3, False),
        ("all:7001", 3, False),
        ("host1:7001,host2:7001,unknown:7001", 3, False),
        ("host1:7001,host2:7001", 3, False),
        ("dual1:7001,dual2:7001", 3, False),
    ],
)
def test_a_host_that_the_others_would_not_find_is_refused(
    restore_on_host4, new, capsys, peers, expected, is_refused
):
    flags = [f"--bootstrap-expect={expected}"] if expected else []
    assert restore_on_host4(f"--peers={peers}", *flags) == is_refused
    assert ("would form an empty cluster" in capsys.readouterr().err) == is_refused
    assert new.exists() != is_refused


def test_the_peers_of_the_file_and_the_variable_count_until_the_override(
    restore_on_host4, tmp_path, capsys
):
    file = tmp_path / "anchor.toml"
    file.write_text('peers = ["first-three:7001"]\nbootstrap-expect = 3\n')
    assert restore_on_host4(ANCHOR_PEERS="host1:7001") == 1
    assert restore_on_host4(f"--config={file}") == 1
    assert capsys.readouterr().err.count("--skip-peers-check") == 2
    assert restore_on_host4(f"--config={file}", "--skip-peers-check") == 0


@pytest.mark.parametrize("peers", ["", "anchor-peers.shop.svc:7001"])
def test_the_job_of_the_chart_runs_while_no_pod_has_a_name(restore_on_host4, peers):
    advertise = "--advertise=anchor-0.anchor-peers.shop.svc"
    assert restore_on_host4(advertise, ANCHOR_PEERS=peers) == 0

"""Which users, roles and tokens a restore takes from an archive."""

import pytest

from anchor.backup.replay import LATEST, Archive, Target, state_at
from anchor.backup.replay.access import read_access
from anchor.backup.replay.access_choice import CHOSEN_FOR, chosen_for
from anchor.backup.timelines import Marker, list_extents, marker_name
from anchor.fsm import SetAccess, Write
from anchor.security.users import Accounts, encode_keys, removal_records
from tests.support.backup.location_keys import new_identity
from tests.support.backup.replay_archives import Archived, alter
from tests.support.security.issuers import FakeIssuer

ANY = b"{}"


@pytest.fixture
def read(old):
    def run(target):
        archive = Archive(old.location, cluster_id=old.cluster_id)
        with state_at(archive, target) as state:
            access = read_access(archive, archive.catalogs[0], state)
        run.warnings = archive.warnings
        return access

    return run


def restored_from(parent, letter="b", recipients=(), records=None):
    """Return a cluster that starts with these records or the parent's, and has a backup of them."""
    new = Archived(parent.path, letter * 32, recipients, parent.seconds + 100)
    started_ms, others = int(new.seconds * 1000), list_extents(new.location)
    marker = Marker(started_ms=started_ms, parent=parent.cluster_id, others=others)
    new.location.create(marker_name(new.cluster_id), [marker.encode()])
    new.execute(Write(b"k", b""), SetAccess(0, tuple((records or parent.machine.access()).items())))
    new.first_backup = new.backup()
    return new


@pytest.fixture
def target(old):
    """A point at which the cluster has a user and two tokens."""
    old.set_access(user_ann=b"admin", token_01=ANY, token_02=ANY)
    point = old.now()
    old.put(2)
    old.segment()
    return point


@pytest.mark.costly
@pytest.mark.parametrize("generations", [0, 2])
@pytest.mark.parametrize("shown_by", ["segment", "backup", "ordinary backup"])
def test_later_changes_are_kept(old, read, target, shown_by, generations):
    last = old
    for letter in "bc"[:generations]:
        last = restored_from(last, letter)
    last.set_access(token_03=ANY, entered_03=ANY, token_04=ANY, entered_04=ANY)
    last.set_access(user_ann=b"reader", token_01=b"", token_03=b"", future_kind=ANY)
    if shown_by == "segment":
        last.segment()
    else:
        last.gap()
        last.backup(continuous=shown_by == "backup")
    access = read(target)
    assert (access.latest, read.warnings) == (last.machine.access(), [])
    # A node must not register token 03 again, if it is the one in its directory.
    assert access.old == {b"user/ann": b"admin", b"token/02": ANY, b"entered/03": ANY}


def test_no_restore_brings_back_a_removed_issuer_or_a_rotated_key(old, read):
    names = "kept", "rotated", "removed"
    records = {f"issuer_{name}": FakeIssuer(name).record()[1] for name in names}
    old.set_access(**records, **{"~keys_fetched": encode_keys(FakeIssuer().key_set["keys"])})
    point = old.now()
    old.put(2)
    # An intruder's key can have the ID of the real one.
    old.set_access(issuer_rotated=FakeIssuer(algorithm="EdDSA").record()[1], issuer_removed=b"")
    old.segment()
    access = read(point)
    before, restored, latest = (
        Accounts.load(0, each) for each in (access.at_point, access.old, access.latest)
    )
    assert (restored.issuers.keys(), latest.issuers.keys()) == ({"kept"}, {"kept", "rotated"})
    assert [key["kty"] for key in latest.keys_of(latest.issuers["rotated"])] == ["OKP"]
    assert restored.fetched_keys == latest.fetched_keys == {}
    assert all(map(restored.knows_issuer, before.issuers.values()))  # `issuer add` works again.


@pytest.mark.usefixtures("target")
def test_the_latest_point_has_nothing_to_change(old, read):
    old.backup()
    old.set_access(token_01=b"", token_03=ANY)
    old.segment()
    access = read(LATEST)
    assert access.at_point == access.old == access.latest == old.machine.access()
    assert not read.warnings


@pytest.mark.parametrize("has_backup", [False, True])
def test_an_update_that_lost_a_conflict_is_ignored(old, read, target, has_backup):
    old.set_access(user_ann=b"")
    if has_backup:
        old.backup()
    old.execute(SetAccess(1, ((b"user/ann", b"admin"),)))
    old.segment()
    assert b"user/ann" not in read(target).latest


def test_an_overtaken_batch_does_not_hide_the_update_that_was_applied(old, read, target):
    old.put(3, origin=(7, 2))
    old.execute(SetAccess(1, ((b"user/bob", ANY),)), origin=(7, 1))
    old.set_access(user_ann=b"")
    old.segment()
    assert read(target).latest == old.machine.access() == {b"token/01": ANY, b"token/02": ANY}


def test_changes_are_found_beyond_a_damaged_segment(old, read, target):
    old.set_access(token_01=b"")
    alter(old.segment())
    old.set_access(token_02=b"", user_ann=b"reader")
    old.segment()
    assert read(target).latest == {b"user/ann": b"reader", b"token/01": ANY}
    assert ["check 'token list'" in each for each in read.warnings] == [True]


def test_segments_stand_in_for_a_damaged_backup(old, read, target):
    old.set_access(user_ann=b"")
    old.segment()
    old.backup().write_bytes(b"damaged")
    assert read(target).latest == old.machine.access()


@pytest.mark.usefixtures("target")
def test_a_change_in_the_rest_of_a_cut_entry_counts(old, read):
    old.execute(Write(b"a", b""), Write(b"b", b""), SetAccess(1, ((b"token/01", b""),)))
    old.segment()
    access = read(Target(3))
    assert access.at_point.keys() - access.latest.keys() == {b"token/01"}


def test_a_rehearsal_beside_the_running_cluster_revokes_but_never_grants(old, read, target):
    rehearsal = restored_from(old)
    rehearsal.set_access(user_tester=b"admin", token_01=b"")
    rehearsal.segment()
    old.set_access(user_ann=b"reader")
    old.segment()
    assert read(target).latest == {b"user/ann": b"reader", b"token/02": ANY}
    assert ["not known to have replaced" in each for each in read.warnings] == [True]


@pytest.mark.parametrize("has_updates", [False, True])
def test_a_rehearsal_with_the_same_users_causes_no_warning(old, read, target, has_updates):
    rehearsal = restored_from(
        old, records=old.machine.access() | {CHOSEN_FOR: chosen_for("b" * 32)}
    )
    if has_updates:
        rehearsal.set_access(user_ann=b"admin")
        rehearsal.segment()
    old.put(2)
    old.segment()
    assert (read(target).latest, read.warnings) == (old.machine.access(), [])


def test_certificates_stay_revoked_up_to_the_last_removal(old, read, target):
    removal = {b"user/ann": b""}
    for cluster, time_ms in (restored_from(old), 900), (old, 1000):
        cluster.execute(SetAccess(1, tuple((removal | removal_records(removal, time_ms)).items())))
        cluster.segment()
    access = read(target)
    assert b"user/ann" in access.old
    for records in access.old, access.latest:
        assert Accounts.load(0, records).removed_ms("ann") == 1000


def test_an_unrelated_cluster_is_ignored(old, read, target):
    other = Archived(old.path, "b" * 32, seconds=old.seconds + 100)
    other.set_access(user_ann=b"admin", token_03=ANY)
    other.put(2)
    other.backup()
    assert (read(target).latest, read.warnings) == (old.machine.access(), [])


@pytest.mark.parametrize("has_keys", [False, True])
def test_reinstalled_hosts_cause_a_warning_only_if_they_were_used(old, read, has_keys):
    old.set_access(user_admin=b"admin", token_01=ANY, entered_01=ANY, user_ann=ANY)
    old.put(2)
    old.segment()
    new = Archived(old.path, "b" * 32, seconds=old.seconds + 100)
    new.set_access(user_admin=b"admin", token_01=ANY, entered_01=ANY)
    if has_keys:
        new.put(1)
    new.backup()
    assert read(LATEST).latest == old.machine.access()
    assert ["not known to have replaced" in each for each in read.warnings] == [True] * has_keys


def test_a_token_stays_revoked_although_a_successor_has_it_again(old, read, target):
    old.set_access(token_01=b"")
    old.segment()
    new = restored_from(old)
    new.set_access(token_01=ANY)
    new.segment()
    assert b"token/01" not in read(target).latest


def test_a_successor_counts_after_retention_has_deleted_its_start(old, read, target):
    new = restored_from(old)
    new.set_access(token_01=b"", token_02=b"")
    new.seconds += 3600
    new.backup()
    new.first_backup.unlink()
    assert read(target).latest == {b"user/ann": b"admin"}


def test_a_successor_with_another_key_causes_a_warning(old, read, target, tmp_path):
    restored_from(old, recipients=[new_identity(tmp_path / "key")])
    assert read(target).latest == old.machine.access()
    assert "has no readable backup" in read.warnings[-1]


@pytest.mark.usefixtures("target")
def test_a_successor_from_an_old_file_contributes_only_its_own_changes(old, read):
    monday = {**old.machine.access()}
    old.set_access(user_ann=b"reader", token_01=b"", token_03=ANY)
    old.segment()
    new = restored_from(old, records=monday)
    new.set_access(token_02=b"", user_bob=ANY)
    new.segment()
    assert read(LATEST).latest == {b"user/ann": b"reader", b"token/03": ANY, b"user/bob": ANY}
    assert ["did not begin with its last users" in each for each in read.warnings] == [True]


def test_a_user_that_neither_the_point_nor_the_successor_has_stays_out(old, read, target):
    before = {**old.machine.access()}
    old.set_access(user_eve=b"admin", token_66=ANY)
    old.segment()
    restored_from(old, records=before)
    assert read(target).latest == before


@pytest.mark.parametrize("generations", [1, 2])
def test_what_users_old_has_undone_stays_undone_at_every_point(old, read, target, generations):
    chosen = {**old.machine.access()}
    old.set_access(user_ann=b"another password", user_eve=b"admin")
    old.segment()
    new = restored_from(old, records=chosen | {CHOSEN_FOR: chosen_for("b" * 32)})
    if generations == 2:
        restored_from(new, "c")
    assert read(target).latest == read(LATEST).latest == chosen
    assert not read.warnings


@pytest.mark.parametrize("order", ["", "backup", "segment backup backup", "backup segment"])
@pytest.mark.usefixtures("target")
def test_a_revision_lacks_the_changes_of_access_after_its_entry(old, read, order):
    before = {**old.machine.access()}
    old.put(3)
    revision = old.machine.revision
    old.set_access(token_66=ANY)
    for step in order.split():
        old.seconds += 1
        getattr(old, step)()
    old.put(4)
    old.segment()
    access = read(Target(revision))
    assert (access.old, access.latest, read.warnings) == (before, old.machine.access(), [])


@pytest.mark.parametrize("obstacle", ["gap", "damage"])
@pytest.mark.usefixtures("target")
def test_a_revision_that_no_replay_reaches_comes_from_its_oldest_backup(old, read, obstacle):
    before = {**old.machine.access()}
    old.put(3)
    if obstacle == "gap":
        old.gap()
    else:
        alter(old.segment())
    old.backup()
    old.set_access(token_66=ANY)
    old.segment()
    old.backup()
    assert read(Target(old.machine.revision)).old == before

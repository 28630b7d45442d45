"""A shared directory: writers that freeze or die at every step, and an operator's mistakes."""

from __future__ import annotations

import errno
import os
import shutil
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path

import pytest

from anchor.node.witness.stores import directory
from anchor.node.witness.stores.directory import RECORD_DIRECTORY, DirectoryBackend
from anchor.node.witness.stores.interface import WitnessError
from anchor.system import fsync, mounts
from tests.support.linux import needs_linux

STEPS = "utime", "listdir", "mkdir", "chmod", "fchmod", "fsync", "rename", "rmdir", "unlink"


class Killed(BaseException):
    """Ends a writer without letting it clean up."""


def die():
    raise Killed


@contextmanager
def interrupted(step, action):
    """Run ``action`` before the system call number ``step``; yield a list that records it."""
    calls, has_run = count(), []

    def wrapped(name):
        original = (lambda _: None) if name == "fsync" else getattr(os, name)

        def call(*arguments, **options):
            if next(calls) == step:
                has_run.append(name)
                action()
            return original(*arguments, **options)

        return call

    with pytest.MonkeyPatch.context() as patch:
        for name in STEPS:
            patch.setattr(os, name, wrapped(name))
        yield has_run


def at_every_step(tmp_path, scenario):
    """Call ``scenario(ours, theirs, step)`` until it returns that it was not interrupted."""
    for step in count():
        (tmp_path / str(step)).mkdir()
        ours, theirs = (DirectoryBackend(tmp_path / str(step)) for _ in range(2))
        if not scenario(ours, theirs, step):
            assert step > 3
            return


def append(record, text):
    stored = record.read()
    assert record.swap(stored.tag, stored.data + text)


@pytest.fixture(autouse=True)
def fstab(tmp_path_factory, monkeypatch):
    path = tmp_path_factory.mktemp("etc") / "fstab"
    monkeypatch.setattr(mounts, "FSTAB", path)
    return path


@pytest.fixture(autouse=True)
def immediate_removals(monkeypatch):
    """Run them on the writer's thread, so that they are among its steps."""

    def submit(removal):
        with suppress(OSError):
            removal()

    directory.CLEANER.wait()
    monkeypatch.setattr(directory.CLEANER, "submit", submit)


@pytest.fixture
def record(tmp_path):
    created = DirectoryBackend(tmp_path)
    created.create(b"0")
    return created


@pytest.mark.parametrize("swaps", [1, 3])
def test_a_frozen_writer_blocks_nobody_and_its_late_swap_fails(tmp_path, swaps):
    outcomes = set()

    def scenario(ours, theirs, step):
        ours.create(b"0")
        tag = ours.read().tag
        with interrupted(step, lambda: [append(theirs, b"t") for _ in range(swaps)]) as has_run:
            has_won = ours.swap(tag, b"0o")
        assert theirs.read().data == b"0" + b"o" * has_won + b"t" * swaps * len(has_run)
        outcomes.add(has_won)
        return has_run

    at_every_step(tmp_path, scenario)
    assert outcomes == {False, True}


@pytest.mark.costly
@pytest.mark.parametrize("cleanups", [(), (0,), (1,), (2, 0)])
def test_a_late_swap_fails_whichever_cleanups_have_run(tmp_path, monkeypatch, cleanups):
    def overtake(theirs):
        pending = []
        with monkeypatch.context() as patch:
            patch.setattr(directory.CLEANER, "submit", pending.append)
            for _ in range(3):
                append(theirs, b"t")
        for number in cleanups:
            pending[number]()

    def scenario(ours, theirs, step):
        ours.create(b"0")
        tag = ours.read().tag
        with interrupted(step, lambda: overtake(theirs)) as has_run:
            has_won = ours.swap(tag, b"0o")
        assert theirs.read().data == b"0" + b"o" * has_won + b"ttt" * len(has_run)
        return has_run

    at_every_step(tmp_path, scenario)


def test_a_frozen_writer_does_not_reach_a_record_that_was_reset(tmp_path):
    def scenario(ours, theirs, step):
        ours.create(b"0")
        tag = ours.read().tag
        with interrupted(step, lambda: (theirs.delete(), theirs.create(b"0"))) as has_run:
            ours.swap(tag, b"late")
        assert theirs.read().data == (b"0" if has_run else b"late")
        return has_run

    at_every_step(tmp_path, scenario)


def test_a_cleanup_whose_clock_is_ahead_never_damages_the_record(tmp_path, monkeypatch):
    """It takes a draft for abandoned, so that the creation fails and can be repeated."""
    monkeypatch.setattr(directory, "ABANDONED_SECONDS", -86_400)

    def scenario(ours, theirs, step):
        with interrupted(step, theirs.prepare) as has_run:
            try:
                assert ours.create(b"0")
            except WitnessError:
                assert ours.create(b"0")
            append(ours, b"1")
        assert theirs.read().data == b"01"
        return has_run

    at_every_step(tmp_path, scenario)


def test_the_next_swap_cleans_up_after_a_dead_writer(tmp_path):
    def scenario(ours, theirs, step):
        ours.create(b"0")
        tag = ours.read().tag
        with interrupted(step, die) as has_run, suppress(Killed):
            ours.swap(tag, b"0o")
        append(theirs, b"t")
        assert theirs.read().data in {b"0t", b"0ot"}
        assert len(list((tmp_path / str(step) / RECORD_DIRECTORY).rglob("*"))) == 2
        return has_run

    at_every_step(tmp_path, scenario)


def test_exactly_one_creation_wins(tmp_path):
    def scenario(ours, theirs, step):
        results = []
        with interrupted(step, lambda: results.append(theirs.create(b"theirs"))) as has_run:
            has_won = ours.create(b"ours")
        assert [has_won, *results].count(True) == 1
        assert theirs.read().data == (b"ours" if has_won else b"theirs")
        assert len(list((tmp_path / str(step)).iterdir())) == 1
        return has_run

    at_every_step(tmp_path, scenario)


def test_a_read_during_a_swap_returns_a_record(tmp_path):
    def scenario(ours, theirs, step):
        theirs.create(b"0")
        with interrupted(step, lambda: append(theirs, b"t")) as has_run:
            assert ours.read().data in {b"0", b"0t"}
        return has_run

    at_every_step(tmp_path, scenario)


def test_an_incomplete_or_stale_listing_is_repeated(tmp_path, record, monkeypatch):
    root, listdir = tmp_path / RECORD_DIRECTORY, os.listdir
    outdated = listdir(root)
    append(record, b"1")
    wrong = [[], [], outdated, [], outdated, outdated, outdated]
    monkeypatch.setattr(
        os, "listdir", lambda at: wrong.pop() if at == root and wrong else listdir(at)
    )
    assert record.read().data == b"01"
    assert not wrong
    wrong += [outdated] * 1000
    monkeypatch.setattr("time.sleep", lambda _: None)
    with pytest.raises(WitnessError, match="check the mount"):
        record.read()


def test_a_rename_whose_response_was_lost_leaves_the_new_record(record, monkeypatch):
    rename, tag = os.rename, record.read().tag

    def retransmitted(source, target):
        rename(source, target)
        rename(source, target)

    monkeypatch.setattr(os, "rename", retransmitted)
    record.swap(tag, b"1")
    assert record.read().data == b"1"


@needs_linux
def test_a_swap_syncs_the_draft_before_the_rename_and_the_name_before_the_cleanup(
    tmp_path, record, monkeypatch
):
    tag, rename, steps = record.read().tag, os.rename, []

    def sync(file):
        path = Path(f"/proc/self/fd/{file}").readlink()
        steps.append((path.name.partition("-")[0], path.is_file() and path.read_bytes()))

    monkeypatch.setattr(fsync, "sync", sync)
    monkeypatch.setattr(os, "rename", lambda *paths: (steps.append("rename"), rename(*paths)))
    assert record.swap(tag, b"1")
    draft = [("record.json", b"1"), (".scratch", False)]
    assert steps == [*draft, "rename", ("anchor", False), "rename"]
    steps.clear()
    DirectoryBackend(tmp_path).read()  # a reader must not report what a power failure could undo
    assert steps == [("anchor", False)]


def test_a_full_disk_is_an_error_and_leaves_nothing(tmp_path, record, monkeypatch):
    before, files = record.read(), set(tmp_path.rglob("*"))

    def full(_):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(fsync, "sync", full)
    with pytest.raises(WitnessError, match="no space left on device; free some space"):
        record.swap(before.tag, b"1")
    assert (record.read(), set(tmp_path.rglob("*"))) == (before, files)


@pytest.mark.parametrize(
    ("mistake", "data"),
    [
        (lambda file: shutil.rmtree(file.parents[2]), None),
        (lambda file: shutil.rmtree(file.parents[1]), None),
        (lambda file: shutil.rmtree(file.parent), None),
        (lambda file: file.unlink(), b""),
        (lambda file: file.write_bytes(b""), b""),
        (lambda file: file.write_bytes(b"edited"), b"edited"),
        (lambda file: file.parent.rename(file.parent.with_name("x")), b""),
        (lambda file: shutil.copytree(file.parent, file.parents[1] / f"{'0' * 16}.9"), b""),
    ],
)
def test_a_deleted_or_damaged_record_is_reported_and_not_replaced(tmp_path, record, mistake, data):
    tag = record.read().tag
    mistake(next(tmp_path.rglob("record.json")))
    files = set(tmp_path.rglob("*"))
    assert not record.swap(tag, b"1")
    stored = record.read()
    assert (stored and stored.data, set(tmp_path.rglob("*"))) == (data, files)
    record.delete()
    tmp_path.mkdir(exist_ok=True)
    assert record.create(b"reset")
    assert record.read().data == b"reset"


def test_a_restored_copy_is_a_rollback_unless_the_newer_version_remains(tmp_path, record):
    root, copy, old = tmp_path / RECORD_DIRECTORY, tmp_path / "copy", record.read()
    shutil.copytree(root, copy)
    append(record, b"1")
    new = record.read()
    shutil.copytree(copy, root, dirs_exist_ok=True)
    assert not record.swap(old.tag, b"late")
    assert record.read() == new
    shutil.rmtree(root)
    copy.rename(root)
    assert not record.swap(new.tag, b"2")
    assert record.read() == old


def test_only_the_last_component_is_created_and_not_in_an_unused_mount_point(tmp_path, fstab):
    nas = tmp_path / "the nas"
    record = DirectoryBackend(nas / "witness")
    with pytest.raises(WitnessError, match="does not exist; mount the shared storage"):
        record.prepare()
    nas.mkdir()
    with pytest.raises(WitnessError, match="is empty; mount the shared storage"):
        record.prepare()
    (nas / "stray file").touch()
    fstab.write_text(f"# NAS\nnas:/export {tmp_path}/the\\040nas nfs defaults 0 0\n")
    for call in (record.prepare, record.read, record.delete, DirectoryBackend(nas).prepare):
        with pytest.raises(WitnessError, match="is not mounted; mount it"):
            call()
    fstab.write_text("")
    assert record.read() is None
    assert not (nas / "witness").exists()
    record.prepare()
    assert record.create(b"0")


def test_new_files_inherit_the_permissions_of_the_directory(tmp_path):
    tmp_path.chmod(0o2770)
    record = DirectoryBackend(tmp_path)
    record.create(b"0")
    append(record, b"1")
    assert {path.stat().st_mode & 0o777 for path in tmp_path.rglob("*")} == {0o770, 0o660}


def test_setup_removes_only_its_own_abandoned_files(tmp_path, record):
    kept = {RECORD_DIRECTORY, "photos", ".scratch-pad"}
    for name in (*kept, f".scratch-{'0' * 16}", f"{RECORD_DIRECTORY}.probe-{'0' * 16}"):
        (tmp_path / name).mkdir(exist_ok=True)
        os.utime(tmp_path / name, (0, 0))
    (tmp_path / f".scratch-{'1' * 16}").mkdir()
    record.prepare()
    assert {path.name for path in tmp_path.iterdir()} == {*kept, f".scratch-{'1' * 16}"}

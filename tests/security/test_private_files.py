"""What a power cut leaves of the files of ``secure``."""

import errno
import itertools
import os
import shutil

import pytest

from anchor.cli.commands.access import secure
from anchor.security import pki_directory, private_files
from anchor.security.credentials import load
from anchor.security.users import hash_token
from anchor.settings import CredentialFiles
from tests.support.security.pki import create_pki
from tests.support.syncs import SyncRecorder


def test_every_subcommand_syncs_its_files(tmp_path, monkeypatch):
    (top := tmp_path / "top").mkdir()
    monkeypatch.setenv("XDG_CONFIG_HOME", str(top / "config"))
    syncs, directory = SyncRecorder(monkeypatch), top / "new/parent/secure"
    for plan in (
        secure.RunSecure("new", directory, {"node1": ()}),
        secure.RunSecure("add", directory, {"node2": ()}, ("ann",)),
        secure.RunSecure("add", directory, {"node1": ("host1",)}),
        secure.RunSecure("renew", directory, {}),
        secure.RunSecure("admin", directory, {}),
        secure.RunSecure("admin", directory / "node1", {}),
        secure.RunSecure("admin", top / "other/admin", {}),
    ):
        assert secure.run(plan) == 0
        assert syncs.unsynced(top) == [], plan


@pytest.fixture
def power_cuts(tmp_path, monkeypatch):
    """A function that runs a change, and returns a copy of each state that a cut may leave.

    Of the renames since their directory's last sync, any subset may have reached the disk.
    """

    def states_of(directory, change):
        states, pending, numbers = [], {}, itertools.count()
        replace, sync_directory = os.replace, private_files.sync_directory

        def copy(source):
            return shutil.copytree(source, tmp_path / f"state-{next(numbers)}", symlinks=True)

        def recording_replace(source, target):
            before = copy(directory)
            replace(source, target)
            pending[target] = before
            for count in range(len(pending)):
                for lost in itertools.combinations(pending, count):
                    states.append(state := copy(directory))
                    for path in lost:
                        name = path.relative_to(directory)
                        (state / name).unlink()
                        if os.path.lexists(old := pending[path] / name):
                            shutil.copy(old, state / name, follow_symlinks=False)

        def recording_sync(path):
            sync_directory(path)
            for each in [each for each in pending if each.parent == path]:
                del pending[each]

        with monkeypatch.context() as patch:
            patch.setattr(os, "replace", recording_replace)
            patch.setattr(private_files, "sync_directory", recording_sync)
            change(directory)
        assert states
        return states

    return states_of


def assert_node_starts(directory):
    files = (directory / "node1" / name for name in ("node.crt", "node.key", "ca.crt"))
    load(CredentialFiles(*files), "node1")


def assert_only_regular_files(directory):
    assert sorted(os.listdir(directory)) == ["admin.hash", "ca.crt", "node.crt", "node.key"]  # noqa: PTH208
    assert not any(path.is_symlink() for path in directory.iterdir())


@pytest.mark.parametrize(
    "change",
    [pki_directory.renew, lambda directory: pki_directory.add(directory, {"node1": ["new"]})],
    ids=["renew", "add"],
)
def test_a_key_always_has_its_own_certificate(tmp_path, power_cuts, change):
    directory = create_pki(tmp_path / "secure", "node1")
    old_key = (directory / "node1/node.key").read_bytes()
    for state in power_cuts(directory, change):
        assert_node_starts(state)
        assert pki_directory.renew(state) == [state / "node1"]
        assert_node_starts(state)
        assert_only_regular_files(state / "node1")
    assert (directory / "node1/node.key").read_bytes() != old_key


def test_the_administrator_token_always_has_its_own_hash(tmp_path, power_cuts):
    directory = create_pki(tmp_path / "secure", "node1")
    for state in power_cuts(directory, pki_directory.replace_administrator):
        token = (state / "admin.token").read_bytes().strip()
        assert (state / "admin.hash").read_text().strip() == hash_token(token).hex()


@pytest.mark.system
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_the_node_owns_its_files_during_and_after_a_renewal_by_root(tmp_path, monkeypatch):
    directory = create_pki(tmp_path / "secure", "node1")
    files = [directory / "node1" / name for name in ("node.crt", "node.key")]
    for file in files:
        os.chown(file, 1234, 5678)
    owners, replace = set(), os.replace

    def recording_replace(source, target):
        replace(source, target)
        owners.update((file.stat().st_uid, file.stat().st_gid) for file in files)

    monkeypatch.setattr(os, "replace", recording_replace)
    pki_directory.renew(directory)
    assert owners == {(1234, 5678)}


@pytest.mark.parametrize("lacks", ["symbolic links", "the old key"])
def test_a_renewal_works_without(tmp_path, monkeypatch, lacks):
    def fail(*_):
        raise OSError(errno.EPERM, "Operation not permitted")

    directory = create_pki(tmp_path / "secure", "node1")
    if lacks == "symbolic links":
        monkeypatch.setattr(os, "symlink", fail)
    else:
        (directory / "node1/node.key").unlink()
    pki_directory.renew(directory)
    assert_node_starts(directory)
    assert_only_regular_files(directory / "node1")

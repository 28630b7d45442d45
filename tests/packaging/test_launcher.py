"""Unit tests of how the launcher chooses a cache directory, and how the bundle fills it."""

from __future__ import annotations

import fcntl
import importlib.util
import marshal
import os
import shutil
import sys
import threading
import zipfile
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from zipimport import zipimporter

import pytest
from markupsafe import _speedups

from anchor.system import build_cache
from tests.support.packaging.built_file import ROOT

pytestmark = pytest.mark.extended

NAME = "anchor.pyz_0123"
MACHINE = os.uname().machine
FILES = {
    "__main__.py": b"",
    "anchor_bundle.py": b"",
    "site-packages/anchor/__init__.py": b"whole = True\n",
    "site-packages/space/only/module.py": b"",
    "site-packages/_speedups.so": Path(_speedups.__file__).read_bytes(),
    f"native/{MACHINE}/native.so": b"\x7fELF",
    f"native/{MACHINE}0/similar.so": b"",
    "native/m68k/other.so": b"",
}

with pytest.MonkeyPatch.context() as patch:
    patch.syspath_prepend(ROOT / ".build")
    archives, bundling, launcher, anchor_bundle, unpacking = map(
        importlib.import_module, ("archives", "bundling", "launcher", "anchor_bundle", "unpacking")
    )
del sys.modules["anchor_bundle"]  # or other tests would seem to run from anchor.pyz


class Cache:
    """A small anchor.pyz, and its directory below ``root``."""

    def __init__(self, archive: Path, descriptor: int) -> None:
        self.archive, self.root = archive, archive.with_name("root")
        self.target = self.root / NAME
        self.copy, self.packages = self.target / ".archive", self.target / "site-packages"
        self.module, self.native = self.packages / "anchor/__init__.py", self.packages / "native.so"
        self.bytecode = Path(importlib.util.cache_from_source(self.module))
        with zipfile.ZipFile(archive) as file:
            index = marshal.loads(file.read(f"index/{MACHINE}"))  # noqa: S302 - ours
            start = archive.read_bytes().index(file.read("packages.zip"))
        self.bundle = anchor_bundle.Bundle(str(self.target), index, start, [descriptor])

    def start(self, *, is_whole: bool = False) -> None:
        launcher.prepare(str(self.archive), self.bundle, is_whole=is_whole)

    def loads_module(self) -> bool:
        names: dict[str, Any] = {}
        exec(self.bundle.code(str(self.module)), names)  # noqa: S102 - ours
        return names["whole"]

    def files(self) -> set[Path]:
        return set(filter(Path.is_file, self.packages.rglob("*")))


@pytest.fixture(scope="module")
def content(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    outer = bundling.bundled(FILES, [MACHINE], sys.executable, tmp_path_factory.mktemp("build"))
    return archives.archive_bytes(outer, b"", tuple(outer))


@pytest.fixture
def cache(content: bytes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cache]:
    monkeypatch.setitem(sys.modules, "build_cache", build_cache)
    (archive := tmp_path / "anchor.pyz").write_bytes(content)
    with archive.open("rb") as held:
        cache = Cache(archive, held.fileno())
        monkeypatch.setattr(anchor_bundle, "current", cache.bundle, raising=False)
        yield cache


def limit_space(monkeypatch: pytest.MonkeyPatch, free_bytes: int) -> None:
    sizes = {"f_bavail": free_bytes, "f_bfree": free_bytes, "f_frsize": 1, "f_blocks": 1 << 40}
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(**sizes, f_files=0, f_flag=0))


def roots(environment: Mapping[str, str]) -> list[str]:
    """Return the candidate cache directories for an environment."""
    return list(launcher.candidates(environment))


def test_directories_are_tried_in_the_documented_order() -> None:
    """SHIV_ROOT comes first, then the caches, then the temporary directories."""
    environment = {
        "SHIV_ROOT": "/asked",
        "XDG_CACHE_HOME": "/xdg",
        "HOME": "/home/me",
        "CACHE_DIRECTORY": "/var/cache/anchor:/second",
        "TMPDIR": "/mine",
    }
    own = f"anchor-{os.geteuid()}"
    persistent = ["/asked", "/xdg/anchor", "/home/me/.cache/anchor", "/var/cache/anchor"]
    temporary = [f"/mine/{own}", f"/tmp/{own}", f"/var/tmp/{own}"]  # noqa: S108 - expected
    assert roots(environment) == persistent + temporary


def test_empty_and_relative_paths_are_ignored() -> None:
    environment = {"XDG_CACHE_HOME": "cache", "HOME": "", "CACHE_DIRECTORY": ""}
    assert roots(environment) == roots({})


def test_paths_are_normalized() -> None:
    """The bundle finds its files by the prefix of their path, which ``pathlib`` normalizes."""
    assert roots({"XDG_CACHE_HOME": "/a//b/./c/"})[0] == "/a/b/c/anchor"


def test_a_start_unpacks_only_what_it_loads(cache: Cache) -> None:
    cache.start()
    assert cache.root.stat().st_mode & 0o777 == 0o700
    assert cache.copy.read_bytes() == cache.archive.read_bytes()
    assert cache.files() == set()
    assert cache.loads_module()
    assert cache.files() == {cache.bytecode}
    assert cache.bundle.code(str(cache.module)).co_filename == str(cache.module)


def test_a_whole_start_unpacks_the_files_of_this_machine(cache: Cache) -> None:
    cache.start(is_whole=True)
    assert cache.module.read_text() == "whole = True\n"
    assert {path.stem for path in cache.packages.glob("*.so")} == {"_speedups", "native"}
    assert not list(cache.target.rglob("__main__*"))


def test_a_whole_start_restores_deleted_and_truncated_files_and_no_others(cache: Cache) -> None:
    """Cleaners of /tmp delete individual files."""
    cache.start(is_whole=True)
    intact, unchanged = {path: path.read_bytes() for path in cache.files()}, cache.native.stat()
    cache.module.write_text("who")
    cache.bytecode.unlink()
    cache.start(is_whole=True)
    assert cache.native.stat().st_ctime_ns == unchanged.st_ctime_ns
    assert {path: path.read_bytes() for path in cache.files()} == intact


@pytest.mark.parametrize("umask", [0, 0o077])
def test_all_can_read_and_only_the_owner_can_write_under_any_umask(
    cache: Cache, umask: int
) -> None:
    before = os.umask(umask)
    try:
        cache.start(is_whole=True)
    finally:
        os.umask(before)
    for path in (cache.target, *cache.target.rglob("*")):
        assert path.stat().st_mode & 0o777 == (0o755 if path.is_dir() else 0o644), path


def test_a_later_start_uses_the_cache_and_not_the_archive(cache: Cache) -> None:
    cache.start()
    assert cache.loads_module()
    cache.archive.write_bytes(b"")
    cache.archive.unlink()
    cache.start()
    assert cache.loads_module()


def test_a_file_comes_from_the_copy_if_the_archive_was_overwritten(cache: Cache) -> None:
    cache.start()
    cache.archive.write_bytes(bytes(reversed(cache.archive.read_bytes())))
    with pytest.raises(FileNotFoundError, match="has changed; restart anchor"):
        cache.bundle.read(str(cache.module))
    assert not cache.bundle.unpack(str(cache.native))
    assert sorted(path.name for path in cache.target.iterdir()) == [".archive", ".unpacked"]
    with cache.copy.open("rb") as copy:
        cache.bundle.archives.append(copy.fileno())
        assert cache.loads_module()


def test_an_interrupted_start_is_completed(cache: Cache) -> None:
    cache.target.mkdir(parents=True)
    cache.root.chmod(0o700)
    (cache.target / ".partial.0123").touch()
    cache.start()
    assert sorted(path.name for path in cache.target.iterdir()) == [".archive", ".unpacked"]


@pytest.mark.parametrize("damage", [Path.unlink, lambda path: path.write_bytes(b"")])
def test_a_damaged_copy_is_replaced(cache: Cache, damage: Callable[[Path], object]) -> None:
    cache.start()
    damage(cache.copy)
    cache.start()
    assert cache.copy.read_bytes() == cache.archive.read_bytes()


def test_the_copy_is_verified_after_a_reboot(
    cache: Cache, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A power failure can leave a file empty although the marker was written after it."""
    cache.start()
    cache.copy.write_bytes(b"")
    (cache.target / ".unpacked").write_bytes(launcher.stamp_of(cache.target))  # shows no change
    cache.start()
    assert cache.copy.read_bytes() == b""
    (tmp_path / "boot").write_text("another")
    monkeypatch.setattr(launcher, "BOOT_ID_PATH", tmp_path / "boot")
    cache.start()
    assert cache.copy.read_bytes() == cache.archive.read_bytes()


def test_an_intact_copy_stays_the_file_that_running_processes_hold(cache: Cache) -> None:
    """That is how pruning detects a build's use."""
    cache.start()
    (cache.target / ".unpacked").unlink()
    with cache.copy.open("rb") as held:
        cache.start()
        assert os.fstat(held.fileno()).st_nlink == 1


@pytest.mark.parametrize(
    "damage",
    [lambda _: b"", lambda intact: intact[:-1], lambda intact: intact.replace(b"whole", b"wrong")],
)
def test_an_import_repairs_damaged_bytecode(cache: Cache, damage: Callable[[bytes], bytes]) -> None:
    cache.start(is_whole=True)
    intact = cache.bytecode.read_bytes()
    cache.bytecode.write_bytes(damage(intact))
    assert cache.loads_module()
    assert cache.bytecode.read_bytes() == intact


def test_another_python_compiles_the_source(cache: Cache, monkeypatch: pytest.MonkeyPatch) -> None:
    """A child may have to run on the successor of an uninstalled Python."""
    monkeypatch.setattr(anchor_bundle, "BYTECODE_SUFFIX", ".cpython-399.pyc")
    assert cache.loads_module()


def test_a_repair_replaces_files_instead_of_overwriting_them(cache: Cache) -> None:
    """A running process may have the file mapped."""
    cache.start(is_whole=True)
    cache.native.write_bytes(b"old!")
    with cache.native.open("rb") as opened:
        assert cache.bundle.load_library(str(cache.native), Path) == cache.native
        assert opened.read() == b"old!"
    assert cache.native.read_bytes() == b"\x7fELF"


def test_concurrent_imports_all_get_the_unpacked_file(cache: Cache) -> None:
    cache.start()
    paths = sorted(cache.bundle.files_below(str(cache.packages)))
    with ThreadPoolExecutor(8) as pool:
        assert all(pool.map(cache.bundle.unpack, sorted(paths * 8)))
    assert sorted(map(str, cache.files())) == paths
    assert not list(cache.target.glob(".partial*"))


def test_a_directory_without_files_is_a_namespace_package(cache: Cache) -> None:
    finder = anchor_bundle.Finder(str(cache.packages))
    assert finder.find_spec("space").submodule_search_locations == [f"{cache.packages}/space"]
    assert finder.find_spec("spa") is None


def test_an_import_does_not_recreate_a_deleted_cache(cache: Cache) -> None:
    cache.start()
    shutil.rmtree(cache.root)
    assert cache.loads_module()
    assert not cache.root.exists()


def test_an_import_neither_trusts_nor_fills_a_cache_of_another_user(
    cache: Cache, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Anybody can recreate a deleted cache in /tmp."""
    cache.start()
    assert cache.bundle.unpack(str(cache.native))
    if os.geteuid() == 0:  # All users trust root's directories.
        for path in (cache.root, cache.target):
            os.chown(path, 12345, -1)
    monkeypatch.setattr(os, "geteuid", lambda: 54321)
    assert not cache.bundle.unpack(str(cache.native))
    assert cache.loads_module()
    assert cache.files() == {cache.native}


def test_an_import_leaves_a_nearly_full_disk_alone(
    cache: Cache, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A node may have its data there."""
    cache.start()
    limit_space(monkeypatch, 50_000_000)
    cache.start()
    assert cache.loads_module()
    assert cache.files() == set()


def test_a_first_start_needs_space_for_all_files(
    cache: Cache, monkeypatch: pytest.MonkeyPatch
) -> None:
    limit_space(monkeypatch, cache.archive.stat().st_size + 4096)
    with pytest.raises(OSError, match="needs 1 MB of free space"):
        cache.start()
    assert not cache.target.exists()


def test_a_library_loads_if_the_cache_is_deleted_after_its_check(
    cache: Cache, monkeypatch: pytest.MonkeyPatch
) -> None:
    cache.start(is_whole=True)
    checksum = anchor_bundle.checksum

    def check_and_delete(path: str) -> int:
        crc = checksum(path)
        shutil.rmtree(cache.root)
        return crc

    monkeypatch.setattr(anchor_bundle, "checksum", check_and_delete)
    spec = anchor_bundle.Finder(str(cache.packages)).find_spec("_speedups")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    assert module._escape_inner("<") == "&lt;"
    assert not cache.root.exists()


@pytest.mark.parametrize("mode", [0o770, 0o707, 0o777, 0o1777])
def test_a_directory_writable_by_others_is_rejected(cache: Cache, mode: int) -> None:
    """Another user could plant code there."""
    cache.root.mkdir()
    cache.root.chmod(mode)
    with pytest.raises(launcher.Unusable, match="others can write to it"):
        cache.start()


def test_a_directory_of_another_user_is_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another user could create the expected directory in /tmp first."""
    (tmp_path / "root").mkdir()
    status = SimpleNamespace(st_uid=os.geteuid() + 1, st_mode=0o40700)
    monkeypatch.setattr(launcher.os, "stat", lambda _: status)
    with pytest.raises(launcher.Unusable, match="belongs to another user"):
        launcher.check_safe(str(tmp_path / "root"))


def test_a_noexec_file_system_is_rejected(cache: Cache, monkeypatch: pytest.MonkeyPatch) -> None:
    """Native modules could be written there but not loaded."""
    flags = SimpleNamespace(f_flag=os.ST_NOEXEC)
    monkeypatch.setattr(launcher.os, "statvfs", lambda _: flags)
    with pytest.raises(launcher.Unusable, match="noexec"):
        cache.start()


def test_a_read_only_copy_is_used(cache: Cache, monkeypatch: pytest.MonkeyPatch) -> None:
    """A container image may include the unpacked copy, which another boot has verified."""
    cache.start(is_whole=True)
    (marker := cache.target / ".unpacked").write_text("on the host that built an image")
    monkeypatch.setattr(launcher.os, "access", lambda *_: False)
    cache.start(is_whole=True)
    assert marker.read_text() == "on the host that built an image"


def test_an_unwritable_directory_without_a_copy_is_rejected(
    cache: Cache, monkeypatch: pytest.MonkeyPatch
) -> None:
    cache.root.mkdir(mode=0o700)
    monkeypatch.setattr(launcher.os, "access", lambda *_: False)
    with pytest.raises(launcher.Unusable, match="not writable"):
        cache.start()


def test_a_concurrent_first_start_waits_for_the_lock(cache: Cache) -> None:
    cache.root.mkdir(mode=0o700)
    done = threading.Event()

    def second() -> None:
        cache.start()
        done.set()

    with (cache.root / f".{NAME}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        waiting = threading.Thread(target=second)
        waiting.start()
        assert not done.wait(0.2)
        assert not cache.target.exists()
    waiting.join(60)
    assert done.is_set()
    assert (cache.target / ".unpacked").exists()


def test_no_usable_directory_gives_a_one_line_error(
    cache: Cache, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The message names each directory, why it is unusable, and what to do."""
    candidates = [str(cache.archive), str(tmp_path / "shared")]
    (tmp_path / "shared").mkdir()
    (tmp_path / "shared").chmod(0o777)
    monkeypatch.setattr(launcher, "candidates", lambda _: iter(candidates))
    monkeypatch.setattr(launcher, "settings", lambda _: (NAME, "anchor:main"))
    monkeypatch.setattr(launcher, "outer_archive", lambda: zipimporter(str(cache.archive)))
    with pytest.raises(SystemExit) as stopped:
        launcher.launch(str(cache.archive))
    message = str(stopped.value)
    assert message.count("\n") == 0
    assert f"{tmp_path}/shared (others can write to it)" in message
    assert message.endswith("set SHIV_ROOT to one")

"""Unit tests of how ``.build/launcher.py`` chooses a cache directory and unpacks into it."""

from __future__ import annotations

import fcntl
import importlib.util
import os
import shutil
import sys
import threading
import zipfile
from collections.abc import Mapping
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any

import pytest
from markupsafe import _speedups

from anchor.system import build_cache
from tests.support.packaging.built_file import ROOT

pytestmark = pytest.mark.extended

NAME = "anchor.pyz_0123"


def load_launcher() -> ModuleType:
    """Import the launcher, which is not part of a package."""
    spec = importlib.util.spec_from_file_location("launcher", ROOT / ".build" / "launcher.py")
    assert spec
    assert spec.loader
    module = importlib.util.module_from_spec(spec)
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(ROOT / ".build")
        spec.loader.exec_module(module)
    del sys.modules["anchor_bundle"]  # or other tests would seem to run from anchor.pyz
    return module


launcher: Any = load_launcher()


@pytest.fixture(autouse=True)
def _its_other_modules(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(ROOT / ".build")
    monkeypatch.setitem(sys.modules, "anchor_bundle", launcher.anchor_bundle)
    monkeypatch.setitem(sys.modules, "build_cache", build_cache)


@pytest.fixture(name="archive")
def small_archive(tmp_path: Path) -> Path:
    """An archive with one module, one native library and one file that stays packed."""
    path = tmp_path / "anchor.pyz"
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr("__main__.py", "")
        archive.writestr("site-packages/anchor/__init__.py", "whole = True\n")
        archive.writestr("site-packages/native.so", b"\x7fELF")
    return path


def provide(archive: Path, root: Path) -> Path:
    """Unpack below ``root`` and return the path of the unpacked module."""
    launcher.ensure_unpacked(str(archive), str(root), NAME)
    return root / NAME / "site-packages" / "anchor" / "__init__.py"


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


def test_only_site_packages_is_unpacked(archive: Path, tmp_path: Path) -> None:
    """The launcher's own modules stay in the archive, and the directory is private."""
    module = provide(archive, tmp_path / "root")
    assert module.read_text() == "whole = True\n"
    assert not (tmp_path / "root" / NAME / "__main__.py").exists()
    assert (tmp_path / "root").stat().st_mode & 0o777 == 0o700


def test_unpacked_files_are_not_writable_by_others_under_any_umask(
    archive: Path, tmp_path: Path
) -> None:
    root = tmp_path / "root"
    root.mkdir(mode=0o755)
    before = os.umask(0)
    try:
        provide(archive, root)
        assert os.umask(0) == 0
    finally:
        os.umask(before)
    assert not any(path.stat().st_mode & 0o022 for path in (root / NAME).rglob("*"))


def test_an_unchanged_copy_is_not_verified_again(archive: Path, tmp_path: Path) -> None:
    """A warm start reads one small file, whatever the size of the archive."""
    module = provide(archive, tmp_path / "root")
    archive.unlink()
    assert provide(archive, tmp_path / "root") == module


def test_an_interrupted_copy_is_completed(archive: Path, tmp_path: Path) -> None:
    """Without the completion marker, every file is compared and repaired."""
    module = provide(archive, tmp_path / "root")
    (tmp_path / "root" / NAME / ".unpacked").unlink()
    module.write_text("who")
    native = module.parent.parent / "native.so"
    unchanged = native.stat().st_ino
    assert provide(archive, tmp_path / "root").read_text() == "whole = True\n"
    assert native.stat().st_ino == unchanged


def test_the_copy_is_verified_after_a_reboot(
    archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A power failure can leave a file empty although the marker was written after it."""
    module = provide(archive, tmp_path / "root")
    monkeypatch.setattr(launcher, "stamp_of", lambda *_: 0)  # nor need its metadata show it
    provide(archive, tmp_path / "root")
    module.write_text("")
    monkeypatch.setattr(launcher, "boot_id", lambda: "another")
    assert provide(archive, tmp_path / "root").read_text() == "whole = True\n"


@pytest.mark.parametrize("kept_bytes", [0, 20, -1])
def test_damaged_bytecode_is_compiled_again(archive: Path, tmp_path: Path, kept_bytes: int) -> None:
    module = provide(archive, tmp_path / "root")
    (bytecode,) = module.parent.glob("__pycache__/*")
    intact = bytecode.read_bytes()
    bytecode.write_bytes(intact[:kept_bytes])
    provide(archive, tmp_path / "root")
    assert len(bytecode.read_bytes()) == len(intact)


def test_only_this_machines_libraries_are_unpacked(archive: Path, tmp_path: Path) -> None:
    machine = launcher.anchor_bundle.MACHINE
    layers = {"a": machine, "b": "m68k", "c": f"{machine}0"}
    with zipfile.ZipFile(archive, "a") as file:
        for name, layer in layers.items():
            file.writestr(f"native/{layer}/{name}.so", b"")
    packages = provide(archive, tmp_path / "root").parent.parent
    assert {path.stem for path in packages.glob("*.so")} == {"a", "native"}


def test_a_deleted_file_is_restored(archive: Path, tmp_path: Path) -> None:
    """Cleaners of /tmp delete individual files."""
    module = provide(archive, tmp_path / "root")
    module.unlink()
    assert provide(archive, tmp_path / "root").exists()


def test_a_repair_replaces_files_instead_of_overwriting_them(archive: Path, tmp_path: Path) -> None:
    """A running process may have the file mapped."""
    native = provide(archive, tmp_path / "root").parent.parent / "native.so"
    native.write_bytes(b"old!")
    with native.open("rb") as opened:
        provide(archive, tmp_path / "root")
        assert opened.read() == b"old!"
    assert native.read_bytes() == b"\x7fELF"


def test_a_library_loads_if_the_cache_is_deleted_after_its_check(
    archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with zipfile.ZipFile(archive, "a", zipfile.ZIP_DEFLATED) as file:
        file.write(_speedups.__file__, "site-packages/_speedups.so")
    root, bundle = tmp_path / "root", launcher.anchor_bundle
    packages = str(root / NAME / "site-packages")
    index = launcher.ensure_unpacked(str(archive), str(root), NAME)
    checksum = bundle.checksum

    def check_and_delete(path: str) -> int:
        crc = checksum(path)
        shutil.rmtree(root)
        return crc

    monkeypatch.setattr(bundle, "checksum", check_and_delete)
    with archive.open("rb") as held:
        current = bundle.Bundle(packages, index, [held.fileno()])
        monkeypatch.setattr(bundle, "current", current, raising=False)
        spec = bundle.Finder(packages).find_spec("_speedups")
        module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    assert module._escape_inner("<") == "&lt;"
    assert current.has_found_damage


@pytest.mark.parametrize("mode", [0o770, 0o707, 0o777, 0o1777])
def test_a_directory_writable_by_others_is_rejected(
    archive: Path, tmp_path: Path, mode: int
) -> None:
    """Another user could plant code there."""
    root = tmp_path / "root"
    root.mkdir()
    root.chmod(mode)
    with pytest.raises(launcher.Unusable, match="others can write to it"):
        provide(archive, root)


def test_a_directory_of_another_user_is_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another user could create the expected directory in /tmp first."""
    (tmp_path / "root").mkdir()
    status = SimpleNamespace(st_uid=os.geteuid() + 1, st_mode=0o40700)
    monkeypatch.setattr(launcher.os, "stat", lambda _: status)
    with pytest.raises(launcher.Unusable, match="belongs to another user"):
        launcher.check_safe(str(tmp_path / "root"))


def test_a_noexec_file_system_is_rejected(
    archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Native modules could be written there but not loaded."""
    flags = SimpleNamespace(f_flag=os.ST_NOEXEC)
    monkeypatch.setattr(launcher.os, "statvfs", lambda _: flags)
    with pytest.raises(launcher.Unusable, match="noexec"):
        provide(archive, tmp_path / "root")


def test_a_complete_read_only_copy_is_used(
    archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A container image may include the unpacked copy."""
    module = provide(archive, tmp_path / "root")
    monkeypatch.setattr(launcher, "boot_id", lambda: "another")
    monkeypatch.setattr(launcher.os, "access", lambda *_: False)
    before = module.stat()
    assert provide(archive, tmp_path / "root").stat() == before


def test_an_unwritable_directory_without_a_copy_is_rejected(
    archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "root").mkdir(mode=0o700)
    monkeypatch.setattr(launcher.os, "access", lambda *_: False)
    with pytest.raises(launcher.Unusable, match="not writable"):
        provide(archive, tmp_path / "root")


def test_a_concurrent_first_start_waits_for_the_lock(archive: Path, tmp_path: Path) -> None:
    root = tmp_path / "root"
    root.mkdir(mode=0o700)
    done = threading.Event()

    def second() -> None:
        provide(archive, root)
        done.set()

    with (root / f".{NAME}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        waiting = threading.Thread(target=second)
        waiting.start()
        assert not done.wait(0.2)
        assert not (root / NAME).exists()
    waiting.join(60)
    assert done.is_set()
    assert (root / NAME / ".unpacked").exists()


def test_no_usable_directory_gives_a_one_line_error(
    archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The message names each directory, why it is unusable, and what to do."""
    candidates = [str(archive), str(tmp_path / "shared")]
    (tmp_path / "shared").mkdir()
    (tmp_path / "shared").chmod(0o777)
    monkeypatch.setattr(launcher, "candidates", lambda _: iter(candidates))
    monkeypatch.setattr(launcher, "settings", lambda _: (NAME, "anchor:main"))
    with pytest.raises(SystemExit) as stopped:
        launcher.launch(str(archive))
    message = str(stopped.value)
    assert message.count("\n") == 0
    assert f"{tmp_path}/shared (others can write to it)" in message
    assert message.endswith("set SHIV_ROOT to one")

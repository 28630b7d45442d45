"""The build of ``anchor.pyz`` and the contents of the file."""

from __future__ import annotations

import re
import subprocess
import sys
import tarfile
import zipfile
from importlib.util import cache_from_source
from pathlib import Path

import pytest

import build_zipapp
from anchor import console
from anchor.cli.commands.installation import example
from anchor.cli.usage import manual
from tests.support.packaging.built_file import MAX_SIZE_BYTES, PYTHON, ROOT, build
from tests.support.packaging.contents import files_in
from tests.support.packaging.dockerfile import copy_context

pytestmark = pytest.mark.extended


@pytest.fixture(name="names", scope="module")
def names_in_file(pyz: Path) -> list[str]:
    """The names of all entries in the file."""
    return [name for name, _ in files_in(pyz)]


def test_the_plain_file_is_small_and_executable(plain: Path) -> None:
    """It is at most 40 MB and runs the PATH's python3 in isolated mode."""
    assert plain.stat().st_size <= MAX_SIZE_BYTES
    assert plain.stat().st_mode & 0o111 == 0o111
    with plain.open("rb") as file:
        assert file.readline() == b"#!/usr/bin/env -S python3 -I -S\n"


def test_the_file_prints_the_examples(pyz: Path, bare_environment: dict[str, str]) -> None:
    for name, file in example.FILES.items():
        printed = subprocess.check_output([pyz, "example", name], cwd="/", env=bare_environment)
        assert printed == (ROOT / "examples" / file).read_bytes()


def test_the_file_prints_the_manual(pyz: Path, bare_environment: dict[str, str]) -> None:
    """Its pages are not unpacked."""
    for arguments, text in ((["help"], "troubleshooting"), (["help", "deploy"], "systemd")):
        assert text in subprocess.check_output([pyz, *arguments], env=bare_environment, text=True)


def test_the_source_for_docker_has_no_dangling_links(tmp_path: Path) -> None:
    build_zipapp.fill_context(tmp_path, None)
    with tarfile.open(tmp_path / "source.tar") as source:
        assert source.getmember("anchor/examples/alerts.yml").isfile()


def test_an_unwritable_output_is_rejected_before_building(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "file").touch()
    for output in (tmp_path, tmp_path / "file" / "a.pyz", tmp_path / "nowhere" / "a.pyz"):
        assert build_zipapp.main(["--output", str(output)]) == 1
        message = f"build_zipapp.py: cannot write {output}: choose another --output\n"
        assert capsys.readouterr() == ("", message)


def test_a_full_disk_is_reported_without_a_traceback() -> None:
    full = "import errno, os; raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))"
    with pytest.raises(
        build_zipapp.BuildError, match=r"^the disk is full: free some space, or .*$"
    ):
        build_zipapp.run([sys.executable, "-c", full])


@pytest.mark.parametrize(("file", "options"), [("plain", ["--plain"]), ("standalone", [])])
def test_the_build_is_reproducible(file, options, request, tmp_path) -> None:
    """The second build runs in another directory, on the files that Docker's context has."""
    pyz = request.getfixturevalue(file)
    elsewhere = tmp_path / "a checkout elsewhere"
    copy_context(ROOT, ROOT / "examples/docker/Dockerfile.dockerignore", elsewhere)
    build(elsewhere, tmp_path / "again.pyz", PYTHON, *options)
    assert differences(pyz, tmp_path / "again.pyz") == []
    assert pyz.read_bytes() == (tmp_path / "again.pyz").read_bytes()


def differences(one: Path, other: Path) -> list[str]:
    """Return the names of the entries that differ."""
    return sorted({name for name, _ in set(files_in(one)) ^ set(files_in(other))})


def test_every_module_has_bytecode(names: list[str]) -> None:
    sources = [name for name in names if name.endswith(".py")]
    assert len(sources) > 500
    assert {cache_from_source(name) if "/" in name else f"{name}c" for name in sources} <= {*names}


def test_the_outer_archive_has_few_entries(pyz: Path) -> None:
    """Python reads them all at each start."""
    with zipfile.ZipFile(pyz) as archive:
        assert len(archive.namelist()) < 100


def test_the_file_contains_only_runtime_files(names: list[str]) -> None:
    """It has no tests, C sources, type stubs or installer records."""
    for name in names:
        path = Path(name)
        assert path.suffix not in {".c", ".cpp", ".h", ".pyx", ".pxd", ".pyi"}, name
        assert path.name not in {"RECORD", "direct_url.json"}, name
        assert not {"tests", "testdata", "PIL", "pyfiglet", "setuptools", "pip"} & set(path.parts)


def test_the_file_contains_the_manual(names: list[str]) -> None:
    pages = {f"site-packages/anchor/manual/{name}.md" for name in manual.pages()}
    assert pages
    assert pages <= set(names)


def test_the_file_contains_the_console(names: list[str]) -> None:
    package = Path(console.__file__).parent
    files = [path.relative_to(package) for path in package.glob("static/**/*.*")]
    assert files
    assert {f"site-packages/anchor/console/{path}" for path in files} <= set(names)


def test_no_library_needs_a_newer_glibc(pyz: Path) -> None:
    libraries = [content for name, content in files_in(pyz) if ".so" in Path(name).suffixes]
    minors = {int(minor) for each in libraries for minor in re.findall(rb"GLIBC_2\.(\d+)", each)}
    assert max(minors) <= 28


def test_the_file_contains_every_licence(names: list[str]) -> None:
    def packages(files: list[str]) -> set[str]:
        return {part for name in files for part in Path(name).parts if part.endswith(".dist-info")}

    parts, licensed = packages(names), packages([name for name in names if "LICEN" in name])
    assert len(parts) >= 12
    assert parts <= licensed

"""Puts a node's file, its settings and its unit in their places, and has systemd run it."""

from __future__ import annotations

import json
import os
import shutil
import sys
import time
import zipfile
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli import preflight
from anchor.cli.parse.service import CERTIFICATES, DATA, SETTINGS_FILE
from anchor.cli.preflight import StartError
from anchor.cli.systemd import host, settings_file
from anchor.cli.systemd.paths import CACHE, NAME, PROGRAM, STATE, UNIT, is_hidden
from anchor.cli.systemd.unit import quoted, unit
from anchor.security.names import ADMIN_HASH_FILE, AUTHORITY_FILE, NODE_FILES
from anchor.settings import LOCK_FILE
from anchor.system.fsync import whole_file

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator

    from anchor.cli.parse import RunInstall
    from anchor.settings import Settings

_REPLACE = "ANCHOR_REPLACE"


def run(plan: RunInstall) -> int:
    """Do it, and say what was done; raises StartError before anything is, if that can be known."""
    host.check("install")
    program, python = _program(), host.interpreter()
    state = host.state()
    _check(plan.settings, is_at_rest=state in {"inactive", "failed"})
    is_done = True
    for line in _steps(plan, program, python, is_active=state in {"active", "reloading"}):
        is_done = False
        print(line, flush=True)
    if is_done:
        print("nothing to do: all is as it should be")
    print("", *_what_now(plan.settings), sep="\n", flush=True)
    return 0


def _steps(plan: RunInstall, program: Path, python: str, *, is_active: bool) -> Iterator[str]:
    """Do it step by step, and say each that has changed something."""
    if "\nDynamicUser=yes" in _text_of(UNIT):
        host.systemctl("stop", NAME)  # else its passing user would be taken for the one to make
        is_active = False
    if host.make_user():
        yield f"made the user {NAME}"
    if plan.secure is not None and _copy_certificates(plan.secure):
        yield f"copied the certificates to {CERTIFICATES}"
    for directory in _elsewhere(plan.settings):
        if _lend(directory):
            yield f"gave {directory} to the user {NAME}"
    has_changed = yield from _put_files(plan, program, python)
    host.systemctl("daemon-reload")
    host.systemctl("enable", "--quiet", NAME)
    if has_changed or plan.settings.replace or not is_active:
        _start(replaces=plan.settings.replace)
        yield f"{'restarted' if is_active else 'started'} {NAME}.service"
    _forget_old_builds(program)


def _put_files(plan: RunInstall, program: Path, python: str) -> Generator[str, None, bool]:
    """Write the program, its settings and the unit; return whether any of them has changed."""
    settings, there = plan.settings, _text_of(SETTINGS_FILE)
    before = settings_file.NEW if plan.file is None else _text_of(plan.file)
    after = settings_file.changed(before, plan.changes)
    command = f"{quoted(python)} {PROGRAM} --config {SETTINGS_FILE}"
    text = unit(command, _elsewhere(settings), (settings.port, settings.http_port))
    has_changed = False
    for path, content, mode in (
        (PROGRAM, program.read_bytes(), 0o755),
        (SETTINGS_FILE, after.encode(errors="surrogateescape"), 0o644),
        (UNIT, text.encode(errors="surrogateescape"), 0o644),
    ):
        if _put(path, content, mode):
            has_changed = True
            yield f"wrote {path}"
    if there:
        yield from (f"  {line}" for line in settings_file.differences(there, after))
    return has_changed


def _program() -> Path:
    program = Path(sys.argv[0])
    if not zipfile.is_zipfile(program):
        raise StartError("install: needs anchor.pyz, one file; python3 build_zipapp.py makes it")
    return program


def _text_of(path: Path) -> str:
    try:
        return path.read_text(errors="surrogateescape")
    except OSError:
        return ""


def _check(settings: Settings, *, is_at_rest: bool) -> None:
    """Raise StartError for what would keep the service from starting."""
    paths = {"--dir": settings.directory, "--backup-to": settings.backup_to}
    if settings.credentials is not None:
        if settings.credentials.admin_hash is None:  # no folder, whose files are copied
            paths["--tls-key"] = settings.credentials.key
        _check_credentials(settings)
    for flag, path in paths.items():
        if path is not None and is_hidden(path.resolve()):
            raise StartError(
                f"{flag} {path}: no service sees this place; move it elsewhere, to {STATE} say"
            )
    _check_directory(settings.directory)
    if is_at_rest:  # else it may have them itself: also while it fails, and is started anew
        preflight.check_port_free(settings.host, settings.port, "--port")
        preflight.check_port_free(settings.host, settings.http_port, "--http-port")


def _check_directory(directory: Path) -> None:
    if (directory / LOCK_FILE).exists():
        return
    if any(_names_in(directory)):
        raise StartError(f"--dir {directory}: holds other things than a node's data")
    with suppress(OSError, ValueError):
        before = Path(str(settings_file.settings_in(SETTINGS_FILE.read_text()).get("dir", DATA)))
        if (before / LOCK_FILE).exists():
            raise StartError(
                f"--dir {directory}: is empty, and the service has its data in {before}: stop it "
                f"(systemctl stop {NAME}) and move that there first, or delete it"
            )


def _check_credentials(settings: Settings) -> None:
    from anchor.security.credentials import BadCredentials, Credentials  # noqa: PLC0415 - ssl

    assert settings.credentials is not None  # noqa: S101 - narrows the type
    try:
        Credentials(settings.credentials, settings.node_id)
    except BadCredentials as error:
        raise StartError(str(error)) from None


def _names_in(directory: Path) -> Iterator[str]:
    with suppress(FileNotFoundError):
        yield from (path.name for path in directory.iterdir() if path.name != "lost+found")


def _elsewhere(settings: Settings) -> list[Path]:
    """The directories that the service writes to, beside those that systemd makes for it."""
    found = [settings.directory.absolute(), settings.backup_to]
    return [path for path in found if path is not None and not path.is_relative_to(STATE)]


def _lend(directory: Path) -> bool:
    """Let the service have a directory; one that others have filled stays theirs."""
    is_new = not directory.exists()
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    if directory.owner() == NAME or not (
        is_new or (directory / LOCK_FILE).exists() or not any(_names_in(directory))
    ):
        return False
    for path in (directory, *directory.rglob("*")):
        shutil.chown(path, NAME, NAME)
    return True


def _copy_certificates(folder: Path) -> bool:
    """Copy them to where the service may read them, and nobody else; whether any has changed."""
    CERTIFICATES.mkdir(mode=0o755, parents=True, exist_ok=True)
    changed = [
        _put(
            CERTIFICATES / name,
            (folder / name).read_bytes(),
            0o644 if name == AUTHORITY_FILE else 0o600,
            owner=NAME,
        )
        for name in (AUTHORITY_FILE, *NODE_FILES, ADMIN_HASH_FILE)
        if (folder / name).exists()
    ]
    return any(changed)


def _put(path: Path, content: bytes, mode: int, *, owner: str = "root") -> bool:
    """Have a file say this, whole or not at all; whether it did not before."""
    with suppress(OSError):
        if path.read_bytes() == content:
            return False
    path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    with whole_file(path) as file:
        os.fchmod(file.fileno(), mode)
        shutil.chown(file.fileno(), owner, owner)
        file.write(content)
    return True


def _start(*, replaces: bool) -> None:
    """Start it, anew if it runs. Raises StartError with what its log says if it does not.

    ``replaces``: this once it may take the place of the member whose data is lost.
    """
    since = f"--since=@{int(time.time())}"
    try:
        if replaces:
            host.systemctl("set-environment", f"{_REPLACE}=yes")
        host.systemctl("restart", NAME)
    except StartError:
        host.run("journalctl", "--sync")
        asked = ("journalctl", "--unit", NAME, since, "--priority", "err", "--lines", "1")
        why = host.run(*asked, "--output", "cat", "--quiet").strip().removeprefix("anchor: ")
        raise StartError(
            f"{NAME}.service does not start, and goes on trying: "
            f"{why or f'see journalctl -u {NAME}'}"
        ) from None
    finally:
        if replaces:
            host.systemctl("unset-environment", _REPLACE)


def _forget_old_builds(program: Path) -> None:
    """Remove what other versions have unpacked: the service runs from its own by now."""
    with zipfile.ZipFile(program) as archive:
        build = json.loads(archive.read("environment.json"))["build_id"]
    for path in CACHE.glob(f"{PROGRAM.name}_*"):
        if path.name != f"{PROGRAM.name}_{build}":
            shutil.rmtree(path, ignore_errors=True)


def _what_now(settings: Settings) -> list[str]:
    where = f"{'https' if settings.credentials else 'http'}://{settings.http_address}"
    lines = [
        f"{settings.node_id} serves clients at {where}; its data is in {settings.directory}",
        f"Its log: journalctl -u {NAME}",
        f"Its settings: {SETTINGS_FILE}, then systemctl restart {NAME}",
    ]
    if settings.bootstrap_expect:
        lines.append("Install it on the other hosts too: they found a cluster once all are there")
    return lines

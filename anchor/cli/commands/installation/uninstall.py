"""The ``uninstall`` subcommand: removes the service and keeps its data."""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import override

from anchor.cli.options.options import SETTINGS_FILE
from anchor.cli.parse.actions import LocalPlan, Plan
from anchor.cli.parse.subcommands import CommandLine, LocalSubcommand, inapplicable
from anchor.cli.serve import settings_file, systemd
from anchor.cli.serve.systemd import (
    AWS_FILE,
    CACHE,
    CERTIFICATE_DIRECTORY,
    DATA_DIRECTORY,
    MOUNTS_TARGET,
    NAME,
    PROGRAM,
    STATE,
    UNIT,
    tree_without_links,
)
from anchor.cli.usage.help import Help
from anchor.settings import S3_SCHEME
from anchor.system.file_status import exists


@dataclass(frozen=True, slots=True)
class RunUninstall(LocalPlan):
    """Remove the systemd service and keep its data."""

    @override
    def runs_long(self) -> bool:
        return True


def run(_plan: RunUninstall) -> int:
    """Remove the service and print what remains."""
    systemd.check("uninstall")
    if not (exists(UNIT) or exists(SETTINGS_FILE) or exists(PROGRAM)):
        print("nothing to do: no service is installed", flush=True)
        return 0
    settings = settings_file.read(SETTINGS_FILE)
    _remove_service()
    data = Path(str(settings.get("dir", DATA_DIRECTORY)))
    shared = [Path(str(settings[name])) for name in ("backup-to", "witness") if name in settings]
    for directory in (STATE, data):
        _chown_to_root(directory, shared)
    # Other hosts may use the backup directory, so all its files keep their owners.
    location = str(settings.get("backup-to", S3_SCHEME))
    backups = None if location.startswith(S3_SCHEME) else Path(location)
    if backups and _belongs_to_service(backups):
        print(f"removed {NAME}.service, its settings and {PROGRAM}")
        print(f"The user {NAME} remains, because it owns the backups; userdel {NAME} removes it")
    else:
        systemd.remove_user()
        print(f"removed {NAME}.service, its settings, its user and {PROGRAM}")
    if os.path.exists(data):  # noqa: PTH110 - never raises, even if network storage is down
        inside = " and ".join(str(path) for path in shared if path.is_relative_to(data))
        exception = f", except for {inside}" if inside else ""
        print(f"The data remains in {data}; delete it if you do not need it{exception}")
    if backups and os.path.exists(backups):  # noqa: PTH110 - the same
        print(f"The backups remain in {backups}; keep them while any node of the cluster remains")
    if settings.get("peers"):
        node_id = settings.get("id", "ID")
        print(
            f"If {node_id} is still a member of its cluster and will not return, run on "
            f"another node: {PROGRAM.name} member remove {node_id}"
        )
    return 0


def _remove_service() -> None:
    if exists(UNIT):
        systemd.systemctl("disable", "--now", "--quiet", NAME)
    if exists(MOUNTS_TARGET):
        systemd.systemctl("stop", MOUNTS_TARGET.name)
    for path in (UNIT, MOUNTS_TARGET, SETTINGS_FILE, AWS_FILE, PROGRAM):
        path.unlink(missing_ok=True)
    for directory in (CERTIFICATE_DIRECTORY, CACHE.resolve()):
        shutil.rmtree(directory, ignore_errors=True)
    with suppress(OSError):
        SETTINGS_FILE.parent.rmdir()  # fails if it contains other files
    if CACHE.is_symlink():  # as DynamicUser leaves it; a mount point stays
        CACHE.unlink()
    systemd.systemctl("daemon-reload")


def _belongs_to_service(directory: Path) -> bool:
    try:
        return systemd.is_owner(directory)
    except OSError:  # network storage may be down
        return False


def _chown_to_root(directory: Path, shared: list[Path]) -> None:
    """Chown the service's files to root, because a future user could get the same UID."""
    try:
        for path in tree_without_links(directory):
            if not any(map(path.is_relative_to, shared)) and _owner(path) in {NAME, None}:
                with suppress(FileNotFoundError):
                    shutil.chown(path, "root", "root")
    except OSError as error:  # Network storage may be down, or may deny root.
        print(f"the files in {directory} keep the ID of the user {NAME}: {error.strerror}")


def _owner(path: Path) -> str | None:
    """Return the name of the file's owner, or None if its UID has no account."""
    try:
        return path.owner()
    except FileNotFoundError:
        return "root"
    except KeyError:
        return None


def _parse(line: CommandLine) -> Plan:
    line.reject_operands()
    return line.usage_errors() if line.problems else RunUninstall()


_HELP = Help(
    "uninstall",
    "stop the service and remove what install created, except for the data",
    examples=("sudo /usr/local/bin/anchor.pyz uninstall",),
    page="reference-operations",
)


SUBCOMMANDS = {"uninstall": LocalSubcommand(_parse, _HELP, misplaced=inapplicable("uninstall"))}

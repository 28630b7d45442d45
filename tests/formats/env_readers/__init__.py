"""The real readers of ``.env`` files, at their defaults. Each reads all files in one process."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from dotenv import dotenv_values

from tests.support.programs import debian, npm

if TYPE_CHECKING:
    from collections.abc import Sequence

SHELLS = "sh", "bash"
READERS = "python-dotenv", "npm", "node", "systemd", *SHELLS

_SHELL = r"""
PATH=/nonexistent
for file; do (. "$file" >/dev/null 2>&1 && printf '%s\0%s' "$V" "$NEXT"); printf '\0\0\1'; done
"""
_SYSTEMD = """
import ctypes, itertools, json, os, sys
load = ctypes.CDLL(sys.argv[1]).load_env_file  # the parser of EnvironmentFile=
def variables(file):
    found = ctypes.POINTER(ctypes.c_char_p)()
    if load(None, os.fsencode(file), ctypes.byref(found)) < 0 or not found:
        return {}
    return dict(each.decode().split("=", 1) for each in itertools.takewhile(bool, found))
print(json.dumps([variables(file) for file in sys.argv[2:]]))
"""


def read(reader: str, files: Sequence[Path]) -> list[dict[str, str | None]]:
    """Return the variables of each file. A shell reports only ``V`` and ``NEXT``."""
    if reader == "python-dotenv":
        return [dotenv_values(file) for file in files]
    if reader in SHELLS:
        output = subprocess.check_output(
            [reader, "-c", _SHELL, reader, *files],
            cwd=files[0].parent,
            env={"PATH": os.defpath},
            stdin=subprocess.DEVNULL,
        )
        records = output.decode(errors="replace").split("\0\0\1")[:-1]
        return [dict(zip(("V", "NEXT"), each.split("\0"), strict=False)) for each in records]
    if reader == "systemd":
        command = _systemd_command()
    else:
        command = [*npm.command(Path(__file__).with_name("read.js")), reader]
    variables: list[dict[str, str | None]] = json.loads(subprocess.check_output([*command, *files]))
    return variables


def _systemd_command() -> list[str | Path]:
    root = debian.unpack_packages("bookworm", "libsystemd-shared", with_libraries=True)
    libraries = ":".join(map(str, root.glob("**/lib/*-linux-gnu")))
    (library,) = root.glob("usr/lib/*/systemd/libsystemd-shared-*.so")
    return ["env", f"LD_LIBRARY_PATH={libraries}", sys.executable, "-S", "-c", _SYSTEMD, library]

"""Finds other versions of Python."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from tests.support.packaging.built_file import ROOT
from tests.support.programs.conda import require_package

TOO_NEW = "3.15"  # for the server, but not for the client
TOO_OLD = "3.10"  # the oldest that can fetch the pinned CPython


def find_python(version: str) -> Path:
    """Find this version on the PATH or in pyenv, or fetch it from conda-forge."""
    name = f"python{version}"
    found = [shutil.which(name)]
    if shutil.which("pyenv"):
        listed = ["pyenv", "whence", "--path", name]
        found += subprocess.run(listed, capture_output=True, text=True, check=False).stdout.split()
    for python in filter(None, found):
        command = [python, "-c", "import sys; print(sys.executable)"]  # it may be a shim
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode == 0:
            return Path(done.stdout.strip())
    return require_package(f"python={version}") / name


def newest_client_python() -> str:
    """Return the newest Python, in an environment with the packages of ``.build/client.txt``."""
    create = "from tests.__main__ import environment; print(environment((('client',),)))"
    command = [find_python(TOO_NEW), "-c", create]
    return subprocess.check_output(command, cwd=ROOT, text=True).strip()

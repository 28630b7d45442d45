"""Fetches programs for the tests from conda-forge, once, below ``.cache/conda``."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.plugins import tiers
from tests.support.programs.debian import locked

CACHE = Path(__file__).parents[3] / ".cache" / "conda"


def require_package(specification: str, *others: str, platform: str = "") -> Path:
    """Install a package such as ``python=3.14`` and return its ``bin`` directory.

    ``others`` go into the same prefix. ``platform`` is another one, such as ``linux-aarch64``.
    Skips the test if ``micromamba`` is missing or the installation fails.
    """
    tiers.require_system_tier(f"{specification} from conda-forge")
    if not shutil.which("micromamba"):
        pytest.skip(f"needs {specification}, or micromamba to fetch it")
    prefix = CACHE / "-".join(filter(None, [specification, *others, platform])).replace("=", "-")
    with locked(CACHE):
        if not (prefix / "finished").exists():
            shutil.rmtree(prefix, ignore_errors=True)
            command = ["micromamba", "create", "--yes", "--quiet", "--prefix", prefix]
            command += ["--root-prefix", CACHE / "root", "--channel=conda-forge", specification]
            command += [*others, *([f"--platform={platform}"] if platform else [])]
            result = subprocess.run(command, capture_output=True, text=True, check=False)
            if result.returncode:
                pytest.skip(f"cannot fetch {specification}: {result.stderr.strip()}")
            (prefix / "finished").touch()
    return prefix / "bin"

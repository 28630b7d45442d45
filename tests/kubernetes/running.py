"""Runs the rendered chart, each scenario in its own simulated cluster.

A scenario is a process in new network, mount and PID namespaces. It does not affect the host, can
run in parallel with others, and leaves only its logs behind.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
import textwrap
import threading
import traceback
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from build_zipapp import ROOT
from tests import minio, nftables
from tests.debian import NotFoundError
from tests.kubernetes import images, scenarios, volume_faults, witnesses
from tests.kubernetes.cluster import Kubernetes
from tests.kubernetes.deployment import Deployment

if TYPE_CHECKING:
    from collections.abc import Iterable

SCENARIOS = {**scenarios.SCENARIOS, **volume_faults.SCENARIOS, **witnesses.SCENARIOS}
NEW_NAMESPACES = ("--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")


def why_unavailable() -> str | None:
    """Return why scenarios cannot run on this machine, or None if they can."""
    if not sys.platform.startswith("linux"):
        return "the chart can be run on Linux only"
    for program in ("ip", "unshare", "nsenter"):
        if shutil.which(program) is None:
            return f"the chart cannot be run: there is no {program}"
    tried = subprocess.run(["unshare", *NEW_NAMESPACES, "true"], capture_output=True, check=False)
    return "the chart can be run by root only" if tried.returncode or os.geteuid() else None


def run(names: Iterable[str] = (), file: Path | None = None) -> int:
    """Run the named scenarios (default: all except ``short``) and return the failure count.

    Prints one line per scenario. ``file`` is the standalone file under test. Raises
    :exc:`tests.debian.NotFoundError` if a required package is unavailable.
    """
    file = file or ROOT / "anchor.pyz"
    images.build_images(file)  # download now, because the scenarios have no network access
    nftables.find_nft()
    failed = 0
    for name in names or [name for name in SCENARIOS if name != "short"]:
        if name == "witness-s3":
            _fetch_minio()
        directory = Path(tempfile.mkdtemp(prefix=f"anchor-{name}-"))
        directory.chmod(0o755)  # for the users of the pods
        print(f"{name:15} ", end="", flush=True)
        command = ["unshare", *NEW_NAMESPACES, sys.executable, "-m", __name__, name]
        result = subprocess.run([*command, directory, file], cwd=ROOT, check=False)
        if result.returncode:
            failed += 1
            print(f"{'':15} its logs are in {directory}", flush=True)
        else:
            shutil.rmtree(directory)
    return failed


def _fetch_minio() -> None:
    try:
        minio.program()
    except pytest.skip.Exception as error:
        raise NotFoundError(str(error)) from None


def run_scenario(name: str, directory: Path, file: Path) -> int:
    """Run one scenario in the current namespaces and return 0 if it passes."""

    def fail(error: BaseException) -> None:
        (directory / "failure").write_text("".join(traceback.format_exception(error)))
        message = textwrap.indent(str(error) or repr(error), " " * 16).strip()
        print(f"FAILED: {message}", flush=True)

    def fail_immediately(thrown: threading.ExceptHookArgs) -> None:
        fail(thrown.exc_value or AssertionError("a thread ended"))
        os._exit(1)  # this also kills everything else in the PID namespace

    threading.excepthook = fail_immediately
    with Kubernetes(directory, images.build_images(file)) as kubernetes:
        try:
            print(SCENARIOS[name](Deployment(kubernetes)), flush=True)
        except Exception as error:  # noqa: BLE001 - any error fails the scenario
            fail(error)
            return 1
        return 0


if __name__ == "__main__":
    sys.exit(run_scenario(sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3])))

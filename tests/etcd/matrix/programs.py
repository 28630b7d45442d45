"""Fetches each gRPC library, and gives the command that runs its driver."""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.support.programs import conda, debian, golang, pypi

DRIVERS = Path(__file__).parent / "drivers"
JAVA_PACKAGES = "libgrpc-java", "libguava-java", "libnetty-java", "libperfmark-java"


def _tonic() -> list[str | Path]:
    (packages,) = pypi.environment("tonic").glob("lib/python*/site-packages")
    return ["env", f"PYTHONPATH={packages}", sys.executable, "-m", f"{__package__}.drivers.tonic"]


def _grpcio() -> list[str | Path]:
    return [sys.executable, "-m", f"{__package__}.drivers.grpcio"]


def _grpc_go() -> list[str | Path]:
    return [golang.build_program(DRIVERS)]


def _grpc_js() -> list[str | Path]:
    """Update the lock file with ``npm i --package-lock-only --omit-lockfile-registry-resolved``."""
    with_node = ["env", f"PATH={conda.require_package('nodejs=22')}:{os.environ['PATH']}"]
    digest = hashlib.sha256((DRIVERS / "package-lock.json").read_bytes()).hexdigest()
    directory = pypi.CACHE / f"grpc-js-{digest[:12]}"
    with debian.locked(directory):
        if not (directory / "finished").exists():
            for file in DRIVERS.glob("package*.json"):
                shutil.copy(file, directory)
            install = ["npm", "ci", "--ignore-scripts", "--no-audit", "--no-update-notifier"]
            subprocess.run([*with_node, *install], cwd=directory, check=True)
            (directory / "finished").touch()
    return [*with_node, f"NODE_PATH={directory / 'node_modules'}", "node", DRIVERS / "driver.js"]


def _grpc_java() -> list[str | Path]:
    jars = debian.require_packages("trixie", *JAVA_PACKAGES) / "usr/share/java/*"
    java = conda.require_package("openjdk=21") / "java"
    # The optimizing compiler would take more time than it saves.
    return [java, "-XX:TieredStopAtLevel=1", "--class-path", jars, DRIVERS / "Driver.java"]


COMMANDS = {
    "tonic": _tonic,
    "grpcio": _grpcio,
    "grpc-go": _grpc_go,
    "grpc-js": _grpc_js,
    "grpc-java": _grpc_java,
}

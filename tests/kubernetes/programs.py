"""Locates and runs Helm and kubectl."""

from __future__ import annotations

import subprocess
from collections.abc import Mapping
from functools import cache
from pathlib import Path

from tests.support.etcd.kubeadm import VERSION
from tests.support.programs.conda import require_package

# A command prefix. The program ends with the thread that started it, even if pytest is killed.
DIE_WITH_PARENT = ("setpriv", "--pdeathsig=KILL")


class CommandError(Exception):
    """A command failed. The message is its output."""


@cache
def helm() -> Path:
    """Return the path of Helm."""
    return require_package("kubernetes-helm=4.2.0") / "helm"


@cache
def kubectl() -> Path:
    """Return the path of kubectl."""
    return require_package(f"kubernetes-client={VERSION}") / "kubectl"


def run(*command: str | Path, stdin: str = "", environment: Mapping[str, str] | None = None) -> str:
    """Run a command and return its standard output, or raise CommandError."""
    result = subprocess.run(
        command, input=stdin, env=environment, capture_output=True, text=True, check=False
    )
    if result.returncode:
        raise CommandError(result.stdout + result.stderr)
    return result.stdout

"""Runs a command as process 1 of a new PID namespace."""

from __future__ import annotations

import subprocess

import pytest

from tests.support.plugins.tiers import UNSUPPORTED

NAMESPACE = (
    "unshare", "--map-root-user", "--pid", "--fork", "--kill-child", "--mount-proc",
)  # fmt: skip


def require_namespaces() -> None:
    """Skip the test if this machine denies PID namespaces."""
    if subprocess.run([*NAMESPACE, "true"], capture_output=True, check=False).returncode:
        pytest.skip(f"{UNSUPPORTED}PID namespaces")

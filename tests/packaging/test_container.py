"""``anchor.pyz`` as PID 1 of a container."""

from __future__ import annotations

import fcntl
import os
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.cli.namespaces import NAMESPACE, require_namespaces
from tests.support.cluster.processes import children_of
from tests.support.packaging.built_file import PYTHON
from tests.support.waiting import eventually

pytestmark = pytest.mark.extended


def test_sigterm_stops_the_launcher_while_it_unpacks(
    pyz: Path, bare_environment: dict[str, str]
) -> None:
    """Here the launcher is waiting for the lock that another unpacking process would hold."""
    require_namespaces()
    command = [str(PYTHON), str(pyz), "--version"]
    assert subprocess.run(command, env=bare_environment, check=True).returncode == 0
    (lock,) = Path(bare_environment["TMPDIR"]).glob("anchor-*/.*.lock")
    with lock.open("a") as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        with subprocess.Popen([*NAMESPACE, *command], env=bare_environment) as namespace:
            try:
                eventually("the launcher has stopped", lambda: stops(namespace))
            finally:
                namespace.kill()
    assert namespace.returncode == 128 + signal.SIGTERM


def stops(namespace: subprocess.Popen[bytes]) -> bool:
    """Send SIGTERM to PID 1 and return whether it has exited.

    PID 1 ignores the signal until the launcher has installed its handler.
    """
    if namespace.poll() is None:
        for process in children_of(namespace.pid):
            with suppress(ProcessLookupError):
                os.kill(process, signal.SIGTERM)
    return namespace.poll() is not None

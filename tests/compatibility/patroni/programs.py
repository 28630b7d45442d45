"""Installs Patroni from PyPI and PostgreSQL from Debian under ``.cache``."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import IO

from tests.support.programs import pypi
from tests.support.programs.debian import unpack_packages

POSTGRESQL = (
    "postgresql-15",
    "postgresql-client-15",
    # Its shared libraries, which a Debian host may lack.
    "libicu72",
    "libldap-2.5-0",
    "libpq5",
    "libsasl2-2",
    "libxml2",
)
NOBODY = "65534"


class Programs:
    """Installs and starts the programs. Raises NotFoundError if Debian packages are unavailable."""

    def __init__(self) -> None:
        root = unpack_packages("bookworm", *POSTGRESQL)
        self.postgresql = root / "usr/lib/postgresql/15/bin"
        libraries = ":".join(map(str, (root / "usr/lib").glob("*-linux-gnu")))
        self._environment = os.environ | {"LD_LIBRARY_PATH": libraries}
        self._python = pypi.environment("patroni", with_build_tools=True) / "bin" / "python"

    def start(
        self,
        arguments: list[str],
        *,
        stdout: IO[bytes],
        stderr: IO[bytes] | None = None,
        directory: Path | None = None,
        environment: dict[str, str] | None = None,
    ) -> subprocess.Popen[bytes]:
        """Start a Python that has Patroni and PostgreSQL's libraries.

        PostgreSQL does not run as root, so root switches to ``nobody``. That process keeps
        ``CAP_DAC_OVERRIDE`` so that it can read the checkout wherever it is.
        """
        setpriv: list[str] = []
        if not os.geteuid():
            setpriv = ["setpriv", "--reuid", NOBODY, "--regid", NOBODY, "--clear-groups"]
            setpriv += ["--inh-caps", "+dac_override", "--ambient-caps", "+dac_override"]
        return subprocess.Popen(
            [*setpriv, str(self._python), *arguments],
            cwd=directory,
            env=self._environment | (environment or {}),
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=stderr,
        )

    def query(self, host: str, port: int, statement: str) -> list[str]:
        """Run a statement and return its rows."""
        address = [f"--host={host}", f"--port={port}", "--username=postgres", "postgres"]
        result = subprocess.run(
            [self.postgresql / "psql", "--no-align", "--tuples-only", "-c", statement, *address],
            env=self._environment,
            capture_output=True,
            check=True,
            text=True,
        )
        return result.stdout.splitlines()

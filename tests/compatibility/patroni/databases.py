"""A PostgreSQL instance managed by Patroni, configured as a user would do it."""

from __future__ import annotations

import http.client
import json
import os
import signal
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Any

from tests.compatibility.patroni.programs import NOBODY, Programs
from tests.support.ports import free_ports

SCOPE = "rows"


class Database:
    """PostgreSQL and its Patroni. ``ttl`` is Patroni's leader TTL in seconds, at least 20."""

    def __init__(
        self, name: str, directory: Path, programs: Programs, ttl: int, host: str = "127.0.0.1"
    ) -> None:
        self.name = name
        self.host = host
        self.environment: dict[str, str] = {}  # additional variables for both programs
        self.port, self.rest_port = free_ports(2)
        self._log_path = directory / f"{name}.log"
        self._programs = programs
        self._directory = directory / name
        self._ttl = ttl
        self._patroni: subprocess.Popen[bytes] | None = None

    def configure(self, store: str) -> None:
        """Write Patroni's configuration, with this YAML text for its store."""
        configuration = self._directory / "configuration"
        configuration.mkdir(parents=True)
        (configuration / "patroni.yml").write_text(json.dumps(self._settings()))  # JSON is YAML
        (configuration / "store.yml").write_text(store)
        if not os.geteuid():
            os.chown(self._directory, int(NOBODY), int(NOBODY))

    def _settings(self) -> dict[str, object]:
        address, rest_address = f"{self.host}:{self.port}", f"{self.host}:{self.rest_port}"
        # No power loss is simulated, so fsync is unnecessary.
        parameters = {"fsync": "off", "jit": "off", "unix_socket_directories": ""}
        return {
            "scope": SCOPE,
            "name": self.name,
            "restapi": {"listen": rest_address, "connect_address": rest_address},
            "bootstrap": {
                "dcs": {
                    "ttl": self._ttl,
                    "loop_wait": 2,
                    "retry_timeout": self._ttl // 3,
                    "synchronous_mode": True,  # acknowledged writes survive a failover
                    "postgresql": {"use_pg_rewind": True, "parameters": parameters},
                },
                "initdb": ["no-sync", "data-checksums", {"encoding": "UTF8"}, {"locale": "C"}],
            },
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "data_dir": str(self._directory / "data"),
                "bin_dir": str(self._programs.postgresql),
                "pgpass": str(self._directory / "pgpass"),
                "basebackup": ["no-sync", {"checkpoint": "fast"}],
                "authentication": {
                    "superuser": {"username": "postgres"},
                    "replication": {"username": "replicator"},
                },
                "pg_hba": [
                    f"host {database} all 127.0.0.0/8 trust" for database in ("all", "replication")
                ],
            },
        }

    def start(self) -> None:
        """Start Patroni, which starts PostgreSQL."""
        with self._log_path.open("ab") as log:
            self._patroni = self._programs.start(
                ["-m", "patroni", str(self._directory / "configuration")],
                stdout=log,
                stderr=log,
                directory=self._directory,
                environment=self.environment,
            )

    def kill(self) -> None:
        """Kill both with SIGKILL."""
        if self._patroni is None:
            return
        while processes := self._processes():  # they may have forked meanwhile
            for process_id in processes:
                with suppress(ProcessLookupError):
                    os.kill(process_id, signal.SIGKILL)
        self._patroni.wait()
        self._patroni = None

    def _processes(self) -> list[int]:
        """Return Patroni and its descendants, found by their working directory (Linux only)."""
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if (process / "cwd").readlink().is_relative_to(self._directory):
                    found.append(int(process.name))
        return found

    def log(self) -> str:
        """Return the end of their combined log."""
        printed = self._log_path.read_text(errors="replace") if self._log_path.exists() else ""
        return printed[-8000:]

    def query(self, statement: str) -> list[str]:
        """Run a statement and return its rows."""
        return self._programs.query(self.host, self.port, statement)

    # --- Patroni's REST API ---

    def request(
        self, method: str, path: str, body: dict[str, str] | None = None
    ) -> tuple[int, str]:
        """Send a request. The status is 0 if Patroni is unreachable."""
        connection = http.client.HTTPConnection(self.host, self.rest_port, timeout=60)
        try:
            connection.request(method, path, json.dumps(body) if body else None)
            response = connection.getresponse()
            return response.status, response.read().decode()
        except OSError, http.client.HTTPException:
            return 0, ""
        finally:
            connection.close()

    def status(self) -> dict[str, Any]:
        """Return Patroni's status, or an empty dict if it is unreachable."""
        status, response = self.request("GET", "/patroni")
        found: dict[str, Any] = json.loads(response) if status else {}
        return found

    @property
    def is_primary(self) -> bool:
        """Whether this is the primary and holds the leader key."""
        return self.request("GET", "/primary")[0] == 200

    @property
    def is_synchronous(self) -> bool:
        """Whether this is a synchronous standby, and so eligible for failover."""
        return self.request("GET", "/synchronous")[0] == 200

    @property
    def has_synchronous_standby(self) -> bool:
        """Whether a standby is streaming synchronously. Its own view may be outdated."""
        return any(each["sync_state"] == "sync" for each in self.status().get("replication", ()))

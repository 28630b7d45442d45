"""Runs MinIO on loopback: a real S3 server whose conditional writes are atomic.

Those of SeaweedFS 4.09 are not, so a witness refuses it. The bucket and the writer's credentials
are those of ``tests/support/programs/seaweedfs.py``.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path

from tests.support.ports import free_ports
from tests.support.programs import conda
from tests.support.programs.seaweedfs import BUCKET, WRITER
from tests.support.waiting import eventually

SETTINGS = {
    "MINIO_ROOT_USER": WRITER["AWS_ACCESS_KEY_ID"],
    "MINIO_ROOT_PASSWORD": WRITER["AWS_SECRET_ACCESS_KEY"],
    "MINIO_BROWSER": "off",
    "MINIO_UPDATE": "off",  # or it would contact its makers
    "MINIO_CI_CD": "on",  # allocates less memory in advance
}
_START_SECONDS = 120


@dataclass(frozen=True)
class Server:
    """A running server."""

    endpoint: str
    pid: int

    @property
    def environment(self) -> dict[str, str]:
        return {"AWS_ENDPOINT_URL": self.endpoint, **WRITER}


def program() -> Path:
    return conda.require_package("minio-server=2025.01.20.14.49.07") / "minio"


@contextmanager
def running_server(directory: Path, host: str = "127.0.0.1", port: int = 0) -> Iterator[Server]:
    """Run a server with the bucket ``BUCKET``, and kill it afterwards."""
    minio, port = program(), port or free_ports(1)[0]
    (directory / "data" / BUCKET).mkdir(parents=True, exist_ok=True)
    command = [minio, "server", "--quiet", f"--address={host}:{port}", directory / "data"]
    environment = {"HOME": str(directory), **SETTINGS}
    with (directory / "log").open("ab") as log:
        process = subprocess.Popen(command, cwd=directory, env=environment, stdout=log, stderr=log)
    try:
        eventually(
            "MinIO has started",
            lambda: process.poll() is not None or _is_ready(host, port),
            _START_SECONDS,
        )
        assert process.poll() is None, f"MinIO did not start:\n{(directory / 'log').read_text()}"
        yield Server(f"http://{host}:{port}", process.pid)
    finally:
        process.kill()
        process.wait()


def _is_ready(host: str, port: int) -> bool:
    with suppress(OSError), closing(HTTPConnection(host, port, timeout=_START_SECONDS)) as http:
        http.request("GET", "/minio/health/cluster")
        return http.getresponse().status == 200
    return False

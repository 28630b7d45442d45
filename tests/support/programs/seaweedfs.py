"""A pytest plugin with the fixture ``s3``: an empty prefix on a real S3 server, SeaweedFS.

The server listens on loopback only, and all tests of a process share it. The fixture sets explicit
credentials and the endpoint in ``os.environ``, so that no library looks for them elsewhere.
"""

from __future__ import annotations

import json
import os
import subprocess
import uuid
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path

import pytest

from tests.support.ports import free_ports
from tests.support.programs import conda
from tests.support.waiting import eventually

BUCKET = "backups"
WRITER = {"AWS_ACCESS_KEY_ID": "writer-key-id", "AWS_SECRET_ACCESS_KEY": "writer-secret"}
READER = {"AWS_ACCESS_KEY_ID": "reader-key-id", "AWS_SECRET_ACCESS_KEY": "reader-secret"}

_START_SECONDS = 120
_PORTS = [
    f"{part}.port{kind}" for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")
]
_FLAGS = (
    "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false",
    "-master.peers=none",  # skips the election
    "-master.volumeSizeLimitMB=256", "-volume.max=100", "-volume.minFreeSpace=1MiB",
    "-s3", "-s3.port.iceberg=0",
)  # fmt: skip


@dataclass(frozen=True)
class Server:
    """A running server. ``ca_file`` verifies ``tls_endpoint``."""

    endpoint: str
    tls_endpoint: str
    ca_file: Path

    @property
    def environment(self) -> dict[str, str]:
        return {"AWS_ENDPOINT_URL": self.endpoint, **WRITER}


@dataclass(frozen=True)
class Prefix:
    """An ``s3://`` address that no other test uses."""

    address: str
    server: Server


def program() -> Path:
    """Return the server. Version 4.18 would reject all writes for its first 15 s."""
    return conda.require_package("seaweedfs=4.09") / "weed"


@contextmanager
def running_server(directory: Path) -> Iterator[Server]:
    """Run a server with the bucket ``BUCKET``, and kill it afterwards."""
    weed, names = program(), [*_PORTS, "s3.port.https"]
    ports = dict(zip(names, free_ports(len(names)), strict=True))
    command = [weed, "server", f"-dir={directory}", *_FLAGS, *_write_files(directory)]
    command += [f"-{name}={port}" for name, port in ports.items()]
    command += [f"-{part}.localSocket={part}.sock" for part in ("filer", "s3")]
    environment = {"HOME": str(directory), "TMPDIR": str(directory)}
    with (directory / "log").open("wb") as log:
        process = subprocess.Popen(command, cwd=directory, env=environment, stdout=log, stderr=log)
    try:
        eventually(
            "SeaweedFS has started",
            lambda: process.poll() is not None or _is_ready(ports),
            _START_SECONDS,
        )
        assert process.poll() is None, (
            f"SeaweedFS did not start:\n{(directory / 'log').read_text()}"
        )
        plain, tls = ports["s3.port"], ports["s3.port.https"]
        yield Server(f"http://127.0.0.1:{plain}", f"https://127.0.0.1:{tls}", directory / "ca.crt")
    finally:
        process.kill()
        process.wait()


def _write_files(directory: Path) -> list[str]:
    """Write the users and the certificates; return the flags that name them."""
    from anchor.security.certificates import CertificateAuthority  # noqa: PLC0415 - slow

    identities = [
        {
            "name": name,
            "credentials": [dict(zip(("accessKey", "secretKey"), keys.values(), strict=True))],
            "actions": actions,
        }
        for name, keys, actions in (
            ("writer", WRITER, ["Read", "List", "Write"]),
            ("reader", READER, ["Read", "List"]),
        )
    ]
    (directory / "users.json").write_text(json.dumps({"identities": identities}))
    (directory / "master.toml").write_text("[master.volume_growth]\ncopy_1 = 1\n")
    authority = CertificateAuthority.new()
    pair = authority.for_node("s3", ["127.0.0.1"])
    (directory / "ca.crt").write_bytes(authority.pair.certificate)
    (directory / "s3.crt").write_bytes(pair.certificate)
    (directory / "s3.key").write_bytes(pair.key)
    return ["-s3.config=users.json", "-s3.cert.file=s3.crt", "-s3.key.file=s3.key"]


def _is_ready(ports: dict[str, int]) -> bool:
    """Return whether all parts respond, and create the bucket."""
    requests = (
        ("s3.port", "GET", "/status"),
        ("filer.port", "POST", f"/buckets/{BUCKET}/"),
        ("master.port", "GET", f"/dir/assign?collection={BUCKET}"),
    )
    with suppress(OSError):
        return all(
            _status(ports[name], method, path) in {200, 201, 409} for name, method, path in requests
        )
    return False


def _status(port: int, method: str, path: str) -> int:
    with closing(HTTPConnection("127.0.0.1", port, timeout=_START_SECONDS)) as connection:
        connection.request(method, path)
        return connection.getresponse().status


def use_environment(monkeypatch: pytest.MonkeyPatch, variables: dict[str, str]) -> None:
    """Replace the developer's own settings for S3 and proxies."""
    for name in list(os.environ):
        if name.startswith("AWS_") or name.upper().endswith("_PROXY"):
            monkeypatch.delenv(name)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)


@pytest.fixture(scope="session")
def s3_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with running_server(tmp_path_factory.mktemp("seaweedfs")) as server:
        yield server


@pytest.fixture
def s3(s3_server: Server, monkeypatch: pytest.MonkeyPatch) -> Prefix:
    use_environment(monkeypatch, s3_server.environment)
    return Prefix(f"s3://{BUCKET}/{uuid.uuid4().hex}/anchor", s3_server)

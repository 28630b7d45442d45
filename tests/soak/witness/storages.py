"""The three kinds of witness: a directory, a real S3 server, and another anchor cluster."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from tests.soak.hosts import HANG_TIMEOUT_SECONDS
from tests.soak.witness.gateway import Gateway
from tests.support.cluster.processes import Cluster
from tests.support.programs import minio, seaweedfs


class Directory:
    """A directory that both nodes share. Their shim injects its faults."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def location(self, name: str) -> str:
        """Return a value for ``--witness``."""
        return str(self._directory / name)

    @contextmanager
    def running(self, _: Callable[[str], str]) -> Iterator[None]:
        """Create the directory."""
        self._directory.mkdir()
        (self._directory / "other-file").touch()  # an empty one looks like a missing mount
        yield


class Server(ABC):
    """A server behind a gateway. While it runs, nodes inherit its settings from ``os.environ``."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    @contextmanager
    def running(self, fault_of: Callable[[str], str]) -> Iterator[None]:
        """Run the server and its gateway."""
        self._directory.mkdir()
        with Gateway(fault_of) as self._gateway, pytest.MonkeyPatch.context() as monkeypatch:
            seaweedfs.use_environment(monkeypatch, self._environment())
            try:
                self.start()
                yield
            finally:
                self.kill()

    def _environment(self) -> dict[str, str]:
        return {}

    @abstractmethod
    def location(self, name: str) -> str:
        """Return a value for ``--witness``."""

    @abstractmethod
    def start(self) -> None:
        """Start the server with the data that it had, and wait until it is ready."""

    @abstractmethod
    def kill(self) -> None:
        """Kill the server if it is running."""


class S3(Server):
    """MinIO, with explicit credentials."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self._process = ExitStack()

    def _environment(self) -> dict[str, str]:
        return {"AWS_ENDPOINT_URL": self._gateway.url, **seaweedfs.WRITER}

    def location(self, name: str) -> str:
        """Return a prefix in the bucket."""
        return f"s3://{seaweedfs.BUCKET}/{name}"

    def start(self) -> None:
        """Start MinIO."""
        server = self._process.enter_context(minio.running_server(self._directory))
        self._gateway.port = urlsplit(server.endpoint).port

    def kill(self) -> None:
        """Kill MinIO."""
        self._process.close()


class Anchor(Server):
    """A cluster of one node."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self._cluster = Cluster(directory, 1)
        (self._node,) = self._cluster.nodes
        self._node.receives_ctrl_c = False

    def location(self, name: str) -> str:
        """Return the URL of a key."""
        return f"{self._gateway.url}/witness/{name}"

    def start(self) -> None:
        """Start the node."""
        self._gateway.port = self._node.http_port
        if self._node.directory.exists():
            self._node.start()
            self._cluster.wait_until_healthy(HANG_TIMEOUT_SECONDS)
        else:
            self._cluster.start(HANG_TIMEOUT_SECONDS)

    def kill(self) -> None:
        """Kill the node."""
        self._cluster.kill_all()


STORAGES = {"directory": Directory, "s3": S3, "anchor": Anchor}

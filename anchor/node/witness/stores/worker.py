"""The child process of a ``WitnessStore``."""

from __future__ import annotations

import os
import sys
from functools import cache, partial
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any

if __name__ == "__main__":
    # Skip the ``__init__`` of these packages, which would load a whole node with RocksDB.
    for _path in ("node", "node/witness", "node/witness/stores", "storage"):
        _package = ModuleType(f"anchor.{_path.replace('/', '.')}")
        _package.__path__ = [str(Path(__file__).parents[3] / _path)]
        sys.modules[_package.__name__] = _package

from anchor.node.witness.stores.interface import UnsafeStorageError, WitnessError
from anchor.node.witness.stores.probing import probe_backend
from anchor.security.witness_location import WitnessCredentials
from anchor.settings import S3_SCHEME
from anchor.system import child_server

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.witness.stores.interface import Backend


def load_backend(
    location: str, credentials: WitnessCredentials, cluster_id: str
) -> Callable[[float], Backend]:
    """Import the backend for a location; return a function that builds it from a timeout."""
    if location.startswith("/"):
        from anchor.node.witness.stores.directory import DirectoryBackend  # noqa: PLC0415 - one of 3

        return lambda _seconds: DirectoryBackend(Path(location))
    if location.startswith(S3_SCHEME):
        from anchor.node.witness.stores.s3 import S3Backend  # noqa: PLC0415 - loads obstore

        return partial(S3Backend, location)
    from anchor.node.witness.stores.cluster import ClusterBackend  # noqa: PLC0415 - loads TLS

    return partial(ClusterBackend, location, credentials, cluster_id)


class Service:
    """The calls of a ``WitnessStore``. Each has a timeout, and data is hexadecimal."""

    def __init__(self, location: str, credentials: dict[str, Any], cluster_id: str) -> None:
        self._backend = cache(load_backend(location, WitnessCredentials(**credentials), cluster_id))
        self._scratch = cache(lambda seconds, suffix: self._backend(seconds).sibling(suffix))

    def start(self, _seconds: float) -> None:
        """Do nothing. The response shows that the backend is loaded."""

    def read(self, seconds: float) -> tuple[str, str] | None:
        stored = self._backend(seconds).read()
        return None if stored is None else (stored.data.hex(), stored.tag)

    def swap(self, seconds: float, tag: str, data: str) -> bool:
        return self._backend(seconds).swap(tag, bytes.fromhex(data))

    def create(self, seconds: float, data: str) -> bool:
        self._backend(seconds).prepare()
        return self._backend(seconds).create(bytes.fromhex(data))

    def delete(self, seconds: float) -> None:
        self._backend(seconds).delete()

    def read_scratch(self, seconds: float, suffix: str) -> str | None:
        stored = self._scratch(seconds, suffix).read()
        return stored and stored.tag

    def write_scratch(self, seconds: float, suffix: str, tag: str | None) -> bool:
        scratch, data = self._scratch(seconds, suffix), os.urandom(16)
        return scratch.create(data) if tag is None else scratch.swap(tag, data)

    def delete_scratch(self, seconds: float, suffix: str) -> None:
        self._scratch(seconds, suffix).delete()

    def probe(self, seconds: float) -> None:
        self._backend(seconds).prepare()
        probe_backend(self._backend(seconds))


if __name__ == "__main__":
    child_server.serve(
        Service,
        WitnessError,
        lambda error: {"reason": str(error), "is_unsafe": isinstance(error, UnsafeStorageError)},
    )

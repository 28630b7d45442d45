"""The child process of a ``WitnessStore``.

It reads its settings and then requests from stdin, and responds to each on stdout. Every message is
one line of JSON.
"""

from __future__ import annotations

import json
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
from anchor.system.process_exit import die_with_parent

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


def _execute(backend: Backend, request: dict[str, Any]) -> object:
    data = bytes.fromhex(request.get("data", ""))
    match request["operation"]:
        case "read":
            stored = backend.read()
            return None if stored is None else [stored.data.hex(), stored.tag]
        case "swap":
            return backend.swap(request["tag"], data)
        case "create":
            backend.prepare()
            return backend.create(data)
        case "delete":
            backend.delete()
        case "create_scratch":
            backend.sibling(request["suffix"]).create(data)
        case "delete_scratch":
            backend.sibling(request["suffix"]).delete()
        case "probe":
            backend.prepare()
            probe_backend(backend)
    return None


def _respond(**fields: object) -> None:
    sys.stdout.write(f"{json.dumps(fields)}\n")
    sys.stdout.flush()


def main() -> None:
    """Serve requests until stdin is closed."""
    parent, location, credentials, cluster_id = json.loads(sys.stdin.buffer.readline())
    die_with_parent(parent)
    backend_for = cache(load_backend(location, WitnessCredentials(**credentials), cluster_id))
    _respond(result=None)
    for line in sys.stdin.buffer:
        request = json.loads(line)
        try:
            _respond(result=_execute(backend_for(request["seconds"]), request))
        except WitnessError as error:
            _respond(error=str(error), is_unsafe=isinstance(error, UnsafeStorageError))


if __name__ == "__main__":
    main()

"""A normal node that also records the peer messages it receives. Run it like ``anchor.pyz``.

It appends them to the file named by ``ANCHOR_TEST_RECORDING``, one per line: the decoder's name and
the bytes in hexadecimal.
"""

# ruff: noqa: E402 - sys.path must be set before the imports

from __future__ import annotations

import os
import sys
from pathlib import Path
from unittest import mock

# replace this directory, whose modules could shadow others
sys.path[0] = str(Path(__file__).parents[3])

from collections.abc import Callable

from anchor.__main__ import main
from anchor.api.server import application as server

VARIABLE = "ANCHOR_TEST_RECORDING"
MAX_MESSAGES_PER_DECODER = 300

_load = server.NodeApplication._load


def _patch_and_load(application: server.NodeApplication) -> object:
    """Patch the decoders in the worker. The transport must not be imported before the fork."""
    from anchor.transport import codec  # noqa: PLC0415

    for name in dir(codec):
        if name.startswith("decode_"):
            setattr(codec, name, _recording(name, getattr(codec, name)))
    return _load(application)


def _recording(name: str, decode: Callable[[bytes], object]) -> Callable[[bytes], object]:
    file = Path(os.environ[VARIABLE]).open("a", buffering=1)  # noqa: SIM115 - stays open until the node exits
    remaining = [MAX_MESSAGES_PER_DECODER]

    def record_and_decode(wire: bytes) -> object:
        if remaining[0]:
            remaining[0] -= 1
            file.write(f"{name} {wire.hex()}\n")
        return decode(wire)

    return record_and_decode


if __name__ == "__main__":
    with mock.patch.object(server.NodeApplication, "_load", _patch_and_load):
        sys.exit(main())

"""A node as ever, which also writes down what other nodes send to it. Run it like ``anchor.pyz``.

What it hears goes to the file that ``ANCHOR_TEST_HEARD`` names: the decoder's name and the bytes in
hexadecimal, a line each.
"""

# ruff: noqa: E402 - the path comes first, or nothing is found

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING
from unittest import mock

sys.path[0] = str(Path(__file__).parents[2])  # not this directory, whose names are others' too

from anchor.__main__ import main
from anchor.api.server import application as server

if TYPE_CHECKING:
    from collections.abc import Callable

VARIABLE = "ANCHOR_TEST_HEARD"
MOST_OF_A_KIND = 300

_load = server.NodeApplication._load


def _listen_and_load(application: server.NodeApplication) -> object:
    """In the worker, after the fork: nothing of gRPC may be imported before."""
    from anchor.transport import codec  # noqa: PLC0415

    for name in codec.__all__:
        if name.startswith("decode_"):
            setattr(codec, name, _overheard(name, getattr(codec, name)))
    return _load(application)


def _overheard(name: str, decode: Callable[[bytes], object]) -> Callable[[bytes], object]:
    file = Path(os.environ[VARIABLE]).open("a", buffering=1)  # noqa: SIM115 - as long as the node
    left = [MOST_OF_A_KIND]

    def listen_and_decode(wire: bytes) -> object:
        if left[0]:
            left[0] -= 1
            file.write(f"{name} {wire.hex()}\n")
        return decode(wire)

    return listen_and_decode


if __name__ == "__main__":
    with mock.patch.object(server.NodeApplication, "_load", _listen_and_load):
        sys.exit(main())

"""The server of ``tests.support.api.serving`` with the fast path disabled."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING
from unittest import mock

from tests.support.api import serving

if TYPE_CHECKING:
    from anchor.api.store import ApiStore

start_node = serving._start_node


def _start_node() -> ApiStore:
    """Disable the fast path in the worker, after the fork."""
    from anchor.api.http import fast_parser  # noqa: PLC0415
    from anchor.api.server import dispatch  # noqa: PLC0415

    def never_fast(buffer: bytes, max_body_bytes: int) -> None:
        fast_parser.parse_head(buffer, max_body_bytes)  # it may still ask for more bytes first

    mock.patch.object(dispatch, "parse_head", never_fast).start()
    return start_node()


if __name__ == "__main__":
    serving._start_node = _start_node
    sys.exit(serving.main())

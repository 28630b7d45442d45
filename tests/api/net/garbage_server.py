"""A test server whose ``/status`` lists the cyclic garbage created since the previous call."""

from __future__ import annotations

import sys

from tests.support.api import serving
from tests.support.garbage import count_garbage

_start_node = serving._start_node


def _start_node_with_garbage_status():
    store = _start_node()
    store.admin.status = count_garbage
    return store


if __name__ == "__main__":
    serving._start_node = _start_node_with_garbage_status
    sys.exit(serving.main())

"""The server of ``tests.api.serving``, with a status as detailed as a real node's."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from tests.api import serving

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.api.store import ApiStore
    from tests.api.fakes import FakeStore

start_node = serving._start_node


def extend_status() -> None:
    """Add the missing fields to the fake store's status."""
    from tests.api.fakes import FakeStore  # noqa: PLC0415 - in the worker, after the fork

    original_status = FakeStore.status

    def status(store: FakeStore) -> Mapping[str, object]:
        applied = {"applied_index": store.applied_index, "commit_index": store.applied_index}
        return {
            **original_status(store),
            **applied,
            "leader_id": store.leader_id,
            "disk": {"used_bytes": 9},
        }

    FakeStore.status = status  # type: ignore[assignment, method-assign]


def _start_node() -> ApiStore:
    extend_status()
    return start_node()


if __name__ == "__main__":
    serving._start_node = _start_node
    sys.exit(serving.main())

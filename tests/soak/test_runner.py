"""The soak's totals count every injected fault."""

from __future__ import annotations

from types import SimpleNamespace
from typing import cast

import pytest

from tests.soak.faults.catalog import BY_NAME
from tests.soak.faults.lanes import Lane
from tests.soak.rounds import Round
from tests.soak.runner import Totals, summary_of

pytestmark = pytest.mark.system


class Finished(Round):
    """A fake round that has only its injected faults."""

    def __init__(self, *names: str) -> None:
        injected = [BY_NAME[name] for name in names]
        self._lanes = [cast("Lane", SimpleNamespace(injected=injected))]
        self.name, self.seconds = "s1c1/1", 30.0
        self.history, self.violations, self.failures = [], [], []
        self._etcd_clients, self._asyncio_clients = [], []
        self.connections = self.acquisitions = self.fenced_writes = 0


def test_repeated_fault_is_counted_each_time() -> None:
    finished = Finished("kill -9 of one", "kill -9 of all", "kill -9 of one")
    totals = Totals()
    totals.add(finished)
    totals.add(finished)
    assert totals.kinds == {"kill": 6}
    assert totals.injected == {"kill -9 of one": 4, "kill -9 of all": 2}
    assert "3 kill" in summary_of(finished)

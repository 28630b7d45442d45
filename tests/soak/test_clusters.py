"""The soak's totals count every injected fault."""

from __future__ import annotations

from types import SimpleNamespace
from typing import TYPE_CHECKING, cast

from tests.soak.clusters import Totals, line_of
from tests.soak.faults import BY_NAME
from tests.soak.rounds import Round

if TYPE_CHECKING:
    from tests.soak.striking import Lane


class Finished(Round):
    """A fake round that has only its injected faults."""

    def __init__(self, *names: str) -> None:
        struck = [BY_NAME[name] for name in names]
        self._lanes = [cast("Lane", SimpleNamespace(struck=struck))]
        self.name, self.seconds = "s1c1/1", 30.0
        self.history, self.violations, self.wrong = [], [], []
        self._strangers, self._programs = [], []
        self.connections = self.turns = self.refused = 0


def test_a_fault_that_comes_twice_in_a_round_counts_twice() -> None:
    finished = Finished("kill -9 of one", "kill -9 of all", "kill -9 of one")
    totals = Totals()
    totals.add(finished)
    totals.add(finished)
    assert totals.kinds == {"kill": 6}
    assert totals.struck == {"kill -9 of one": 4, "kill -9 of all": 2}
    assert "3 kill" in line_of(finished)

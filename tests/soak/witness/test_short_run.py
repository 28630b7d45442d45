"""A short soak of two nodes. The commit hash selects the kind of witness."""

import pytest

from tests.soak.pacing import Pace
from tests.soak.rounds import Round
from tests.soak.support import assert_passed
from tests.soak.witness.faults import applies
from tests.soak.witness.pair import Pair
from tests.soak.witness.scenarios import SCENARIOS
from tests.soak.witness.storages import STORAGES

pytestmark = pytest.mark.extended

NAMES = {"link cut, alone", "return of the stale node, alone", "reset of the witness, alone"}


@pytest.mark.parametrize("kind", STORAGES)
def test_pair_serves_after_a_failure_and_loses_no_write(kind, tmp_path, monkeypatch):
    pace = Pace(monkeypatch)
    with Pair(tmp_path, kind) as pair:
        faults = [
            pace.with_bursts(fault._replace(kind=fault.kind._replace(max_seconds=0.5)))
            for fault in SCENARIOS
            if fault.name in NAMES and applies(fault, pair)
        ]
        finished = Round(pair, kind, [faults])
        finished.run()
        assert_passed(finished, pair)
    if left_out := NAMES - {fault.name for fault in finished.injected}:
        pytest.skip(f"passed, but could not inject these faults: {left_out}")

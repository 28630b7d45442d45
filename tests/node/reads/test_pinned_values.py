"""A long read keeps the large values that later writes and compactions delete."""

from contextlib import closing

import pytest

from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.fsm import Compact, StateMachine, Write, decode_value, no_history_suffix
from anchor.fsm.bodies import MIN_SEPARATED_BYTES
from anchor.node.reads.snapshot import ReadSnapshot
from anchor.storage.state.database import BulkState
from anchor.storage.state.view import StateView
from tests.support.fsm.revocations import entry

VALUES = {revision: b"%d" % revision * MIN_SEPARATED_BYTES for revision in (2, 3, 4)}


@pytest.mark.parametrize("oldest", [None, 2], ids=["from the history", "from memory"])
@pytest.mark.parametrize("suffix", [b"", no_history_suffix()], ids=["history", "no history"])
def test_a_snapshot_reads_values_whose_bodies_were_deleted_since(tmp_path, oldest, suffix):
    with closing(BulkState(tmp_path / "state", NEWEST_PROTOCOL)) as state:
        machine = StateMachine(state)
        for revision, value in VALUES.items():
            machine.apply([entry(revision - 1, Write(b"a", value))])
        snapshot = ReadSnapshot(machine, lambda pause: StateView(state, pause), oldest, bool)
        with closing(snapshot):
            machine.apply([entry(4, Write(b"a", None), suffix=suffix), entry(5, Write(b"b", b""))])
            machine.apply([entry(6, Compact(6))])
            machine.flush()
            assert max(map(len, state.family().values())) < MIN_SEPARATED_BYTES
            for revision, value in VALUES.items():
                for key_range in ((b"a", b"a\0"), (b"", None)):
                    found = snapshot.between(key_range, revision)
                    assert [decode_value(record).value for _, record in found] == [value]

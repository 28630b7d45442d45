"""Lookups in a point-in-time view of the state."""

from contextlib import closing

from anchor.storage import rocks
from anchor.storage.state.database import RocksState
from anchor.storage.state.view import StateView


def test_lookups_of_many_deleted_keys_step_over_their_tombstones_once(tmp_path, monkeypatch):
    keys, seeks, iterate = [b"k%03d" % number for number in range(200)], [], rocks.iterate
    with closing(RocksState(tmp_path / "state", create=True)) as state:
        state.write(dict.fromkeys(keys, b"value"))
        state.write(dict.fromkeys(keys[:100] + keys[101:]))
        with closing(StateView(state)) as view:
            monkeypatch.setattr(rocks, "iterate", lambda *each: seeks.append(1) or iterate(*each))
            assert view.get_many(keys) == [None] * 100 + [b"value"] + [None] * 99
    assert len(seeks) == 3

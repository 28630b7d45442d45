"""The cache of decoded history records grows for a reader that returns to large ones."""

from unittest.mock import patch

from anchor.fsm import DeleteRange, StateMachine, Transaction, Write
from anchor.fsm.queries import source
from tests.support.fsm.mvcc import Member


def test_alternating_reads_stop_decoding_large_records_until_the_cache_shrinks(monkeypatch):
    monkeypatch.setattr(source, "MAX_CACHE_BYTES", 50_000)
    member, keys = Member(), [b"%d/%d" % (number % 3, number) for number in range(90)]
    member.execute(*[Write(key, bytes(3000)) for key in keys])
    revision = member.machine.revision
    for prefix in (b"0", b"1", b"2"):
        member.execute(Transaction((), (DeleteRange(prefix + b"/", prefix + b"0"),)))
    machine = StateMachine(member.store)
    for _ in range(2):
        with patch.object(source, "decode_layout", wraps=source.decode_layout) as decode:
            assert all(machine.record_as_of(key, revision) for key in keys)
        assert 3 <= decode.call_count <= 6
        machine.shrink_history_cache()

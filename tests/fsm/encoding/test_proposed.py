"""A member applies its own transactions without decoding them, and as the other members do."""

from __future__ import annotations

from itertools import product

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.services.txn import to_transaction
from anchor.fsm import Put, Transaction, encode_command
from anchor.fsm.encoding import proposed
from anchor.fsm.encoding.batches import decode_batch, encode_batch
from anchor.fsm.encoding.commands import decode_command


@pytest.fixture(autouse=True)
def _nothing_proposed(monkeypatch) -> None:
    monkeypatch.setattr(proposed, "_transactions", {})


def _put(value: bytes) -> tuple[bytes, Transaction]:
    transaction = Transaction((), (Put(b"key", value),))
    return encode_command(transaction), transaction


def test_a_proposed_transaction_is_reused_until_its_batch_is_decoded() -> None:
    (command, own), (other_command, other) = _put(b"own"), _put(b"other")
    proposed.keep(command, own)
    assert decode_command(command) is own
    batch = decode_batch(encode_batch(1, 1, [other_command, command] * 2))
    assert batch.others == [other, own] * 2
    assert batch.others[1] is own
    assert proposed.find(command) is None


def test_the_cache_is_bounded() -> None:
    command, large = _put(bytes(proposed.MAX_COMMAND_BYTES))
    proposed.keep(command, large)
    assert not proposed._transactions
    assert decode_batch(encode_batch(1, 1, [command])).others == [large]
    for number in range(2 * proposed.MAX_TRANSACTIONS):
        proposed.keep(*_put(b"%d" % number))
        assert 0 < len(proposed._transactions) <= proposed.MAX_TRANSACTIONS


@pytest.mark.parametrize("number", [-(2**63), -1, 0, 1, 2**63 - 1])
@pytest.mark.parametrize("text", [b"", b"z"])
def test_a_converted_request_equals_what_other_members_decode(number: int, text: bytes) -> None:
    numbers = [{name: number} for name in ("version", "create_revision", "mod_revision", "lease")]
    operations = [
        {"request_put": {"key": b"a", "value": text, "lease": number}},
        {"request_put": {"key": b"b", "ignore_value": True, "lease": number}},
        {"request_put": {"key": b"c", "value": text, "ignore_lease": True}},
        {"request_range": {"key": b"d", "range_end": text, "revision": number}},
        {"request_delete_range": {"key": b"e", "range_end": text}},
        {"request_txn": {}},
    ]
    for target, result, operand in product(range(5), range(4), [*numbers, {"value": text}, {}]):
        compare = [pb.Compare(key=b"a", range_end=text, target=target, result=result, **operand)]
        nested = {"request_txn": {"compare": compare, "failure": operations}}
        request = pb.TxnRequest(compare=compare, success=operations, failure=[nested])
        transaction = to_transaction(request)
        assert repr(decode_command(encode_command(transaction))) == repr(transaction)

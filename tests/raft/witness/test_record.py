"""The record's format, and records that must not be trusted."""

from __future__ import annotations

import json
import zlib
from dataclasses import replace

import pytest

from anchor.raft import WitnessRecord, WitnessState
from tests.support.raft.witness_harness import CHECK, TIMEOUT, WITNESS, WitnessCluster

RECORD = WitnessRecord("w", "c", 3, 4, "a", (4, 9), (("a", 2**64 - 1),))
ENCODED = (
    b'{"checksum":1585943146,"cluster_id":"c","floor":[4,9],"format_version":1,'
    b'"holders":[["a",18446744073709551615]],"is_fenced":false,"term":4,"version":3,'
    b'"voted_for":"a","witness_id":"w"}\n'
)
UNTRUSTED = {
    WitnessState.MISSING: None,
    WitnessState.DAMAGED: b"",
    WitnessState.FOREIGN: WitnessRecord("other", "elsewhere").encode(),
}


def with_checksum(**changes):
    content = json.loads(ENCODED) | changes
    del content["checksum"]
    checked = json.dumps(content, sort_keys=True, separators=(",", ":")).encode()
    return json.dumps(content | {"checksum": zlib.crc32(checked)}).encode()


def test_the_format_is_stable():
    assert RECORD.encode() == ENCODED
    assert WitnessRecord.decode(ENCODED) == RECORD


def test_every_flipped_bit_is_detected():
    for bit in range(8 * (len(ENCODED) - 1)):
        damaged = bytearray(ENCODED)
        damaged[bit // 8] ^= 1 << bit % 8
        with pytest.raises(ValueError, match=r"checksum|not a witness record"):
            WitnessRecord.decode(bytes(damaged))


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"[]", "not a witness record"),
        (b"7", "not a witness record"),
        (b"[" * 100_000, "not a witness record"),
        (with_checksum(format_version=2), "format 2 is not supported"),
        (with_checksum(term=2**62), "not a witness record"),
        (with_checksum(witness_id=1), "not a witness record"),
    ],
    ids=range(6),
)
def test_other_data_is_rejected(data, reason):
    with pytest.raises(ValueError, match=reason):
        WitnessRecord.decode(data)


@pytest.mark.parametrize(
    ("changes", "is_rollback"),
    [
        ({}, False),
        ({"version": 4}, False),
        ({"version": 2}, True),
        ({"holders": ()}, True),
        ({"version": 4, "term": 3}, True),
        ({"version": 4, "floor": (4, 8)}, True),
    ],
)
def test_a_rollback_is_recognized_even_after_further_writes(changes, is_rollback):
    assert replace(RECORD, **changes).precedes(RECORD) is is_rollback


@pytest.mark.parametrize("state", UNTRUSTED)
def test_an_untrusted_record_elects_nobody_and_is_not_overwritten(state):
    cluster = WitnessCluster()
    original, cluster.data = cluster.data, UNTRUSTED[state]
    cluster.crash("n1")
    assert cluster.stays_without_leader()
    assert cluster["n2"].raft.witness.state is state
    assert cluster.data == UNTRUSTED[state]
    cluster.data = original
    cluster.run_until(lambda: cluster.can_commit("n2"))


@pytest.mark.parametrize("state", [WitnessState.MISSING, WitnessState.DAMAGED])
def test_a_degraded_leader_continues_with_a_record_that_elects_nobody(state):
    cluster = WitnessCluster()
    cluster.degrade()
    cluster.data = UNTRUSTED[state]
    cluster.run(CHECK)
    assert cluster["n1"].raft.witness.state is state
    assert cluster.can_commit("n1")


def test_a_degraded_leader_stops_while_another_witness_has_its_location():
    cluster = WitnessCluster()
    cluster.degrade()
    own, cluster.data = cluster.data, UNTRUSTED[WitnessState.FOREIGN]
    cluster.run_until(lambda: cluster["n1"].raft.witness.state is WitnessState.FOREIGN)
    assert not cluster.leaders()
    cluster.data = own
    cluster.run_until(lambda: cluster.can_commit("n1"))


def test_a_leader_does_not_return_to_holders_whose_record_was_replaced():
    cluster = WitnessCluster()
    cluster.degrade()
    cluster.unserved.add("n1")
    cluster.restart("n2")
    cluster.run_until(lambda: not cluster["n1"].raft.sole_holders)
    cluster.data = UNTRUSTED[WitnessState.FOREIGN]
    cluster.unserved.clear()
    cluster.run(TIMEOUT)
    assert cluster.can_commit("n1")
    cluster.refused.add("n1")
    cluster.run(TIMEOUT)
    cluster.crash("n2")
    cluster.run_until(lambda: not cluster.leaders())


@pytest.mark.parametrize("state", [WitnessState.ROLLED_BACK, WitnessState.FENCED])
def test_a_degraded_leader_stops_for_good_if_another_member_could_lead(state):
    cluster = WitnessCluster()
    older = cluster.data
    cluster.degrade()
    newest = cluster.record
    cluster.data = older if state is WitnessState.ROLLED_BACK else newest.fenced().encode()
    cluster.run_until(lambda: cluster["n1"].raft.witness.state is state)
    assert not cluster.can_commit("n1")
    cluster.data = replace(newest, version=99).encode()
    cluster.run(2 * TIMEOUT)
    assert cluster.stays_without_leader()
    assert cluster["n1"].raft.witness.state is state


@pytest.mark.parametrize(
    ("remembered", "is_rolled_back", "state"),
    [
        (WitnessRecord(WITNESS.id, "cluster"), False, WitnessState.OK),
        (WitnessRecord(WITNESS.id, "cluster"), True, WitnessState.ROLLED_BACK),
        (WitnessRecord(WITNESS.id, "cluster", 2), False, WitnessState.ROLLED_BACK),
        (WitnessRecord("removed", "cluster", 2), True, WitnessState.OK),
    ],
)
def test_a_restarted_member_compares_with_what_it_has_stored(remembered, is_rolled_back, state):
    cluster = WitnessCluster()
    cluster.crash("n2")
    cluster.restart("n2")
    cluster["n2"].raft.witness.remember(remembered, is_rolled_back=is_rolled_back)
    cluster.run(2)
    assert cluster["n2"].raft.witness.state is state

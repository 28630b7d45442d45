"""The ``Compact`` call."""

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import EtcdError
from anchor.fsm import Compact
from anchor.fsm.apply import history
from tests.etcd.services.watch.memory_node import running_memory_node
from tests.support.api.users import plain_service


@pytest.fixture
def store():
    with running_memory_node() as running:
        yield running


def test_a_new_store_can_be_compacted_at_0_and_1_until_it_is_compacted_later(store):
    service = plain_service(store)
    for revision in (0, 1, 2):
        assert service.compact(pb.CompactionRequest(revision=revision)).header.revision == 2
    for revision in (0, 1, 2):
        with pytest.raises(EtcdError, match="has been compacted"):
            service.compact(pb.CompactionRequest(revision=revision))


@pytest.mark.parametrize("physical", [False, True])
def test_only_a_physical_compaction_waits_until_the_records_are_removed(
    store, monkeypatch, physical
):
    monkeypatch.setattr(history, "MAX_TRIMMED_RECORDS", 2)
    for _ in range(9):
        store.put(b"a")
    plain_service(store).compact(
        pb.CompactionRequest(revision=store.state.revision, physical=physical)
    )
    assert store.state.compacted == store.state.revision
    assert store.machine.would_compact(Compact()) is not physical

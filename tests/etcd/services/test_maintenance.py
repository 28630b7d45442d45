"""HashKV, Hash and Defragment on a real node."""

import os

import gevent
import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import EtcdError
from anchor.node.diskspace.reclaim import SpaceReclaimer


@pytest.mark.system
def test_hash_of_a_revision_survives_writes_and_compaction(service):
    lease = service.lease_grant(pb.LeaseGrantRequest(TTL=900)).ID
    for start in range(0, 1500, 100):  # enough keys to need a scan
        puts = [pb.PutRequest(key=b"%d" % n, value=bytes(n)) for n in range(start, start + 100)]
        service.txn(pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in puts]))
    hashes = {}
    for write, request in [
        (service.put, pb.PutRequest(key=b"k", value=b"1")),
        (service.put, pb.PutRequest(key=b"k", value=b"1")),
        (service.put, pb.PutRequest(key=b"k", value=b"1", lease=lease)),
        (service.delete_range, pb.DeleteRangeRequest(key=b"7")),
    ]:
        revision = write(request).header.revision
        response = service.hash_kv(pb.HashKVRequest())
        assert response.hash_revision == response.header.revision == revision
        assert service.hash(pb.HashRequest()).hash == response.hash
        hashes[revision] = response.hash
    assert len(set(hashes.values())) == len(hashes)
    oldest = min(hashes)
    service.compact(pb.CompactionRequest(revision=oldest))
    for revision, expected in hashes.items():
        response = service.hash_kv(pb.HashKVRequest(revision=revision))
        assert (response.hash, response.compact_revision) == (expected, oldest)
    with pytest.raises(EtcdError, match="has been compacted"):
        service.hash_kv(pb.HashKVRequest(revision=oldest - 1))
    with pytest.raises(EtcdError, match="future revision"):
        service.hash_kv(pb.HashKVRequest(revision=max(hashes) + 1))


def test_hash_differs_if_one_byte_differs_on_disk(node, service):
    service.put(pb.PutRequest(key=b"damaged", value=b"a"))
    before = service.hash_kv(pb.HashKVRequest())
    state = node._deps.directory.state
    node.replica.machine.flush()
    record = state.get(b"kdamaged")
    state.write({b"kdamaged": record[:-1] + b"b"})
    after = service.hash_kv(pb.HashKVRequest())
    assert after.hash_revision == before.hash_revision
    assert after.hash != before.hash


@pytest.mark.system
def test_defragment_frees_the_space_of_compacted_values(node, service, monkeypatch):
    monkeypatch.setattr(SpaceReclaimer, "is_due", lambda _: False)
    state = node._deps.directory.state
    for _ in range(12):
        put = service.put(pb.PutRequest(key=b"k", value=os.urandom(1 << 20)))
    service.defragment(pb.DefragmentRequest())
    assert state.table_bytes() > 12 << 20  # the history is still needed
    service.compact(pb.CompactionRequest(revision=put.header.revision))
    calls = [gevent.spawn(service.defragment, pb.DefragmentRequest()) for _ in range(3)]
    gevent.joinall(calls, raise_error=True)
    assert state.table_bytes() < 3 << 20
    assert len(node.reads.get_as_of(b"k", put.header.revision).value) == 1 << 20

"""The header of a write has that write's revision, however many others have followed it."""

import pytest

from anchor.etcd import election_pb2 as election
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd import lock_pb2
from anchor.fsm import encode_put
from anchor.fsm.apply import expiry
from anchor.fsm.encoding.session_records import AttachedKeys
from anchor.node.requests.request import Read
from tests.support.api.stores import running_store
from tests.support.api.users import plain_service

SMALL, LARGE, EMPTY = 1, 2, 3  # leases
LEADER = election.LeaderKey(name=b"e", key=b"e/1", rev=2, lease=SMALL)
PUT = pb.RequestOp(request_put=pb.PutRequest(key=b"a"))


@pytest.fixture
def store():
    with running_store() as running:
        yield running


def overtake_each_write(store):
    """Apply another write before each result arrives. Return the list of the revisions between."""
    execute, revisions = store.execute, []

    def overtaken(request):
        result = execute(request)
        if not isinstance(request, Read):
            revisions.append(store.machine.revision)
            store.commit(encode_put(b"other", b""))
        return result

    store.execute = overtaken
    return revisions


@pytest.mark.parametrize(
    ("method", "message"),
    [
        ("put", pb.PutRequest(key=b"a")),
        ("put", pb.PutRequest(key=b"a", ignore_value=True, prev_kv=True)),
        ("delete_range", pb.DeleteRangeRequest(key=b"a")),
        ("delete_range", pb.DeleteRangeRequest(key=b"absent")),
        ("delete_range", pb.DeleteRangeRequest(key=b"a", range_end=b"c")),
        ("txn", pb.TxnRequest(success=[PUT])),
        ("txn", pb.TxnRequest(failure=[PUT])),
        ("compact", pb.CompactionRequest(revision=3)),
        ("lease_grant", pb.LeaseGrantRequest(TTL=60)),
        ("lease_revoke", pb.LeaseRevokeRequest(ID=SMALL)),
        ("lease_revoke", pb.LeaseRevokeRequest(ID=LARGE)),
        ("lease_revoke", pb.LeaseRevokeRequest(ID=EMPTY)),
        ("unlock", lock_pb2.UnlockRequest(key=LEADER.key)),
        ("proclaim", election.ProclaimRequest(leader=LEADER)),
        ("resign", election.ResignRequest(leader=LEADER)),
    ],
)
def test_a_write_reports_its_own_revision(store, monkeypatch, method, message):
    monkeypatch.setattr(expiry, "MAX_DELETED_AT_ONCE", AttachedKeys(1, 1 << 20))
    service = plain_service(store)
    for lease in SMALL, LARGE, EMPTY:
        service.lease_grant(pb.LeaseGrantRequest(ID=lease, TTL=60))
    for key, lease in (LEADER.key, SMALL), (b"a", LARGE), (b"b", LARGE):
        service.put(pb.PutRequest(key=key, lease=lease))
    revisions = overtake_each_write(store)
    assert [getattr(service, method)(message).header.revision] == revisions


def test_a_deletion_in_parts_reports_the_revision_of_its_last_keys(store):
    service = plain_service(store)
    store.commit(*[encode_put(b"a%d" % number, b"") for number in range(10_001)])
    revisions = overtake_each_write(store)
    response = service.delete_range(pb.DeleteRangeRequest(key=b"a", range_end=b"b"))
    *_, last_with_keys, _empty_part = revisions
    assert (response.deleted, response.header.revision) == (10_001, last_with_keys)

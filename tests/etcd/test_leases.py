"""The Lease service."""

from __future__ import annotations

import json
from functools import partial
from typing import TYPE_CHECKING, Any

import gevent
import pytest
from gevent.event import Event

from anchor.api.limits import Limits
from anchor.api.sessions import Sessions
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.service import EtcdService
from anchor.etcd.services.lease import lease_expiry, lease_id
from anchor.fsm import Expiry
from anchor.replica.errors import CommitUnknown
from tests.api.fakes import FakeStore

if TYPE_CHECKING:
    from collections.abc import Callable


@pytest.mark.parametrize("lease", [1, 0x694D8257F6E1B80A, 2**63 - 1, -1, -(2**63)])
def test_a_key_tells_the_lease_that_it_was_written_with(lease: int) -> None:
    ends = lease_expiry(lease)
    assert ends is not None
    assert lease_id(Expiry(session=ends.session)) == lease


def test_a_key_without_a_lease_has_0() -> None:
    assert lease_expiry(0) is None
    assert [lease_id(each) for each in (None, Expiry(1000, 1, 1001))] == [0, 0]


@pytest.fixture
def store() -> FakeStore:
    """Return an in-memory store."""
    return FakeStore()


@pytest.fixture
def calls(store: FakeStore) -> EtcdService:
    """Return a service on that store with a limit of two leases."""
    return EtcdService(store, max_sessions=2)


def grant(calls: EtcdService, lease: int = 0, ttl_seconds: int = 10) -> int:
    """Grant a lease and return its ID."""
    granted = calls.lease_grant(pb.LeaseGrantRequest(ID=lease, TTL=ttl_seconds))
    assert (granted.TTL, granted.HasField("header")) == (ttl_seconds, True)
    return granted.ID


def keep_alive(calls: EtcdService, *leases: int) -> list[tuple[int, int]]:
    """Renew these leases on one stream, and return their IDs and TTLs."""
    answers: list[pb.LeaseKeepAliveResponse] = []
    requests = [pb.LeaseKeepAliveRequest(ID=lease) for lease in leases]
    calls.lease_keep_alive(iter(requests), answers.append)
    return [(answer.ID, answer.TTL) for answer in answers]


def refusal(ask: Callable[[], object]) -> tuple[Code, str]:
    """Run a call that fails, and return its code and message."""
    with pytest.raises(EtcdError) as refused:
        ask()
    return refused.value.code, refused.value.text


def test_a_lease_is_granted_kept_and_revoked(calls: EtcdService, store: FakeStore) -> None:
    lease = grant(calls)
    assert lease > 0
    for key in (b"b", b"a"):
        calls.put(pb.PutRequest(key=key, value=b"v", lease=lease))
    store.clock_ms += 4000
    asked = pb.LeaseTimeToLiveRequest(ID=lease, keys=True)
    told = calls.lease_time_to_live(asked)
    assert (told.ID, told.TTL, told.grantedTTL, list(told.keys)) == (lease, 6, 10, [b"a", b"b"])
    assert keep_alive(calls, lease, 5) == [(lease, 10), (5, 0)]
    assert calls.lease_time_to_live(asked).TTL == 10
    before = calls.lease_leases(pb.LeaseLeasesRequest())
    assert [each.ID for each in before.leases] == [lease]
    revoked = calls.lease_revoke(pb.LeaseRevokeRequest(ID=lease))
    assert revoked.header.revision == before.header.revision + 1
    assert not store.values
    told = calls.lease_time_to_live(asked)
    assert (told.ID, told.TTL, told.grantedTTL, list(told.keys)) == (lease, -1, 0, [])
    assert not calls.lease_leases(pb.LeaseLeasesRequest()).leases


def test_no_lease_has_to_wait_until_another_is_kept(
    calls: EtcdService, store: FakeStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    leases = [grant(calls), grant(calls)]
    write, both_came, came = store.write, Event(), []

    def write_together(*asked: Any) -> Any:  # noqa: ANN401 - passed through
        came.append(asked)
        if len(came) == len(leases):
            both_came.set()
        both_came.wait()
        return write(*asked)

    monkeypatch.setattr(store, "write", write_together)
    with gevent.Timeout(10):
        assert keep_alive(calls, *leases) == [(lease, 10) for lease in leases]


def test_a_key_moves_to_another_lease_or_away(calls: EtcdService, store: FakeStore) -> None:
    first, second = grant(calls), grant(calls, -5)
    for lease in (first, second, 0, second):
        calls.put(pb.PutRequest(key=b"k", lease=lease))
        assert calls.range(pb.RangeRequest(key=b"k")).kvs[0].lease == lease
    calls.lease_revoke(pb.LeaseRevokeRequest(ID=first))
    assert b"k" in store.values
    calls.lease_revoke(pb.LeaseRevokeRequest(ID=second))
    assert b"k" not in store.values


def test_a_lease_ends_with_its_keys(calls: EtcdService, store: FakeStore) -> None:
    ends, stays = grant(calls, 7), grant(calls, 8)
    for lease in (ends, stays):
        calls.put(pb.PutRequest(key=b"%d" % lease, lease=lease))
    for _ in range(3):
        store.clock_ms += 5000
        keep_alive(calls, stays)
    assert list(store.values) == [b"8"]
    assert keep_alive(calls, ends) == [(ends, 0)]


def test_a_lease_lasts_longer_than_an_election(calls: EtcdService, store: FakeStore) -> None:
    for ttl_seconds in (-1, 0, 1):
        assert calls.lease_grant(pb.LeaseGrantRequest(TTL=ttl_seconds)).TTL == 2
    store.election_timeout_seconds = 3.0
    assert EtcdService(store).lease_grant(pb.LeaseGrantRequest(TTL=1)).TTL == 5
    grant(calls, ttl_seconds=9_000_000_000)


def test_leases_are_refused_as_etcd_refuses_them(calls: EtcdService) -> None:
    for lease in (1, 2):
        calls.put(pb.PutRequest(key=b"%d" % lease, lease=grant(calls, lease)))
    assert refusal(lambda: grant(calls, 1)) == (
        Code.FAILED_PRECONDITION,
        "etcdserver: lease already exists",
    )
    assert refusal(lambda: grant(calls, 1, 9_000_000_001)) == (
        Code.OUT_OF_RANGE,
        "etcdserver: too large lease TTL",
    )
    assert refusal(lambda: grant(calls, 3)) == (
        Code.RESOURCE_EXHAUSTED,
        "etcdserver: too many requests",
    )
    not_found = Code.NOT_FOUND, "etcdserver: requested lease not found"
    for request in (pb.LeaseRevokeRequest(ID=9), pb.LeaseRevokeRequest()):
        assert refusal(partial(calls.lease_revoke, request)) == not_found
    assert refusal(lambda: calls.put(pb.PutRequest(key=b"k", lease=9))) == not_found


def test_a_call_of_unknown_outcome_is_unavailable(calls: EtcdService, store: FakeStore) -> None:
    """Other codes would make a client repeat the write or give up."""
    lease = grant(calls)
    store.error = CommitUnknown("it may have happened")
    unknown = Code.UNAVAILABLE, "etcdserver: request timed out"
    for ask in (
        lambda: grant(calls),
        lambda: keep_alive(calls, lease),
        lambda: calls.lease_revoke(pb.LeaseRevokeRequest(ID=lease)),
        lambda: calls.lease_time_to_live(pb.LeaseTimeToLiveRequest(ID=lease)),
        lambda: calls.lease_leases(pb.LeaseLeasesRequest()),
    ):
        assert refusal(ask) == unknown


def test_a_session_of_http_is_a_lease(calls: EtcdService, store: FakeStore) -> None:
    """The lease ID is the session's public number, without its secret token."""
    limits = Limits(max_sessions=2)
    content = json.loads(Sessions(store, limits).open(b"").body)
    number = int(content["session"][:16], 16)
    assert [each.ID for each in calls.lease_leases(pb.LeaseLeasesRequest()).leases] == [number]
    assert keep_alive(calls, number) == [(number, 60)]


def test_a_real_node_has_leases(service: EtcdService) -> None:
    lease = grant(service, 0x694D8257F6E1B80A)
    service.put(pb.PutRequest(key=b"k", lease=lease))
    told = service.lease_time_to_live(pb.LeaseTimeToLiveRequest(ID=lease, keys=True))
    assert (9 <= told.TTL <= 10, list(told.keys)) == (True, [b"k"])
    assert keep_alive(service, lease) == [(lease, 10)]
    assert [each.ID for each in service.lease_leases(pb.LeaseLeasesRequest()).leases] == [lease]
    service.lease_revoke(pb.LeaseRevokeRequest(ID=lease))
    assert not service.range(pb.RangeRequest(key=b"k")).kvs

"""The Lease service."""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial
from typing import Any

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
from tests.support.api.stores import NodeStore, running_store
from tests.support.api.users import plain_service


@pytest.mark.parametrize("lease", [1, 0x694D8257F6E1B80A, 2**63 - 1, -1, -(2**63)])
def test_any_int64_lease_id_round_trips(lease: int) -> None:
    expiring = lease_expiry(lease)
    assert expiring is not None
    assert lease_id(Expiry(session=expiring.session)) == lease


def test_permanent_key_and_key_with_own_ttl_have_lease_0() -> None:
    assert lease_expiry(0) is None
    assert [lease_id(each) for each in (None, Expiry(1000, 1, 1001))] == [0, 0]


@pytest.fixture
def store():
    with running_store() as running:
        yield running


@pytest.fixture
def leases_api(store: NodeStore) -> EtcdService:
    """Return a service on that store with a limit of two leases."""
    return plain_service(store, max_sessions=2)


def grant(leases_api: EtcdService, lease: int = 0, ttl_seconds: int = 10) -> int:
    """Grant a lease and return its ID."""
    granted = leases_api.lease_grant(pb.LeaseGrantRequest(ID=lease, TTL=ttl_seconds))
    assert (granted.TTL, granted.HasField("header")) == (ttl_seconds, True)
    return granted.ID


def keep_alive(leases_api: EtcdService, *leases: int) -> list[tuple[int, int]]:
    """Renew these leases on one stream, and return their IDs and TTLs."""
    responses: list[pb.LeaseKeepAliveResponse] = []
    requests = [pb.LeaseKeepAliveRequest(ID=lease) for lease in leases]
    leases_api.lease_keep_alive(iter(requests), responses.append)
    return [(response.ID, response.TTL) for response in responses]


def error_of(call: Callable[[], object]) -> tuple[Code, str]:
    """Run a call that fails, and return its code and message."""
    with pytest.raises(EtcdError) as raised:
        call()
    return raised.value.code, raised.value.text


def test_lease_is_granted_renewed_and_revoked_with_its_keys(
    leases_api: EtcdService, store: NodeStore
) -> None:
    lease = grant(leases_api)
    assert lease > 0
    for key in (b"b", b"a"):
        leases_api.put(pb.PutRequest(key=key, value=b"v", lease=lease))
    store.clock_ms += 4000
    ttl_request = pb.LeaseTimeToLiveRequest(ID=lease, keys=True)
    ttl = leases_api.lease_time_to_live(ttl_request)
    assert (ttl.ID, ttl.TTL, ttl.grantedTTL, list(ttl.keys)) == (lease, 6, 10, [b"a", b"b"])
    assert keep_alive(leases_api, lease, 5) == [(lease, 10), (5, 0)]
    assert leases_api.lease_time_to_live(ttl_request).TTL == 10
    before = leases_api.lease_leases(pb.LeaseLeasesRequest())
    assert [each.ID for each in before.leases] == [lease]
    revoked = leases_api.lease_revoke(pb.LeaseRevokeRequest(ID=lease))
    assert revoked.header.revision == before.header.revision + 1
    assert not store.values
    ttl = leases_api.lease_time_to_live(ttl_request)
    assert (ttl.ID, ttl.TTL, ttl.grantedTTL, list(ttl.keys)) == (lease, -1, 0, [])
    assert not leases_api.lease_leases(pb.LeaseLeasesRequest()).leases


def test_renewals_of_one_stream_run_concurrently(
    leases_api: EtcdService, store: NodeStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    leases = [grant(leases_api), grant(leases_api)]
    execute, both_started, started = store.execute, Event(), []

    def write_concurrently(request: Any) -> Any:
        started.append(request)
        if len(started) == len(leases):
            both_started.set()
        both_started.wait()
        return execute(request)

    monkeypatch.setattr(store, "execute", write_concurrently)
    with gevent.Timeout(10):
        assert keep_alive(leases_api, *leases) == [(lease, 10) for lease in leases]


def test_last_put_determines_the_lease_of_a_key(leases_api: EtcdService, store: NodeStore) -> None:
    first, second = grant(leases_api), grant(leases_api, -5)
    for lease in (first, second, 0, second):
        leases_api.put(pb.PutRequest(key=b"k", lease=lease))
        assert leases_api.range(pb.RangeRequest(key=b"k")).kvs[0].lease == lease
    leases_api.lease_revoke(pb.LeaseRevokeRequest(ID=first))
    assert b"k" in store.values
    leases_api.lease_revoke(pb.LeaseRevokeRequest(ID=second))
    assert b"k" not in store.values


def test_lease_expires_with_its_keys_unless_renewed(
    leases_api: EtcdService, store: NodeStore
) -> None:
    expiring, renewed = grant(leases_api, 7), grant(leases_api, 8)
    for lease in (expiring, renewed):
        leases_api.put(pb.PutRequest(key=b"%d" % lease, lease=lease))
    for _ in range(3):
        store.clock_ms += 5000
        keep_alive(leases_api, renewed)
    assert list(store.values) == [b"8"]
    assert keep_alive(leases_api, expiring) == [(expiring, 0)]


def test_ttl_is_raised_above_the_election_timeout(
    leases_api: EtcdService, store: NodeStore
) -> None:
    for ttl_seconds in (-1, 0, 1):
        granted = leases_api.lease_grant(pb.LeaseGrantRequest(TTL=ttl_seconds))
        assert granted.TTL == 2
        leases_api.lease_revoke(pb.LeaseRevokeRequest(ID=granted.ID))
    store.state.election_timeout_seconds = 3.0
    assert plain_service(store).lease_grant(pb.LeaseGrantRequest(TTL=1)).TTL == 5
    grant(leases_api, ttl_seconds=9_000_000_000)


def test_lease_errors_match_etcd(leases_api: EtcdService) -> None:
    for lease in (1, 2):
        leases_api.put(pb.PutRequest(key=b"%d" % lease, lease=grant(leases_api, lease)))
    assert error_of(lambda: grant(leases_api, 1)) == (
        Code.FAILED_PRECONDITION,
        "etcdserver: lease already exists",
    )
    assert error_of(lambda: grant(leases_api, 1, 9_000_000_001)) == (
        Code.OUT_OF_RANGE,
        "etcdserver: too large lease TTL",
    )
    assert error_of(lambda: grant(leases_api, 3)) == (
        Code.RESOURCE_EXHAUSTED,
        "etcdserver: too many requests",
    )
    not_found = Code.NOT_FOUND, "etcdserver: requested lease not found"
    for request in (pb.LeaseRevokeRequest(ID=9), pb.LeaseRevokeRequest()):
        assert error_of(partial(leases_api.lease_revoke, request)) == not_found
    assert error_of(lambda: leases_api.put(pb.PutRequest(key=b"k", lease=9))) == not_found


def test_unknown_outcome_is_unavailable(leases_api: EtcdService, store: NodeStore) -> None:
    """Other codes would make a client repeat the write or give up."""
    lease = grant(leases_api)
    store.error = CommitUnknown("it may have happened")
    unknown = Code.UNAVAILABLE, "etcdserver: request timed out"
    for call in (
        lambda: grant(leases_api),
        lambda: keep_alive(leases_api, lease),
        lambda: leases_api.lease_revoke(pb.LeaseRevokeRequest(ID=lease)),
        lambda: leases_api.lease_time_to_live(pb.LeaseTimeToLiveRequest(ID=lease)),
        lambda: leases_api.lease_leases(pb.LeaseLeasesRequest()),
    ):
        assert error_of(call) == unknown


def test_http_session_is_visible_as_a_lease(leases_api: EtcdService, store: NodeStore) -> None:
    """The lease ID is the session's public number, without its secret token."""
    limits = Limits(max_sessions=2)
    content = json.loads(Sessions(store, limits).open(b"").body)
    number = int(content["session"][:16], 16)
    assert [each.ID for each in leases_api.lease_leases(pb.LeaseLeasesRequest()).leases] == [number]
    assert keep_alive(leases_api, number) == [(number, 60)]


def test_leases_work_on_a_real_node(service: EtcdService) -> None:
    lease = grant(service, 0x694D8257F6E1B80A)
    service.put(pb.PutRequest(key=b"k", lease=lease))
    ttl = service.lease_time_to_live(pb.LeaseTimeToLiveRequest(ID=lease, keys=True))
    assert (9 <= ttl.TTL <= 10, list(ttl.keys)) == (True, [b"k"])
    assert keep_alive(service, lease) == [(lease, 10)]
    assert [each.ID for each in service.lease_leases(pb.LeaseLeasesRequest()).leases] == [lease]
    service.lease_revoke(pb.LeaseRevokeRequest(ID=lease))
    assert not service.range(pb.RangeRequest(key=b"k")).kvs

"""A lease gives nobody access to keys beyond their permissions, in etcd and in anchor."""

from __future__ import annotations

import itertools
import json
import queue
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from typing import Any

import grpc
import pytest

from anchor.etcd import election_pb2, lock_pb2
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.methods import AUTH_METHODS, METHODS
from tests.support.etcd.servers import Stubs, running_anchor, running_etcd

pytestmark = pytest.mark.system

type Fields = dict[str, Any]

PASSWORD = "pw"  # noqa: S105 - a test password
DENIED = "etcdserver: permission denied"
EARLY_LEASE = 1  # from before ``auth enable``
_NUMBERS = itertools.count(2)
_PATHS = {call.request_type: path for path, call in (METHODS | AUTH_METHODS).items()}


def b(text: str) -> str:
    """Encode as base64."""
    return b64encode(text.encode()).decode()


class Server:
    """A server with auth enabled, whose role ``app`` may read and write ``app/``."""

    def __init__(self, stubs: Stubs, *, is_etcd: bool) -> None:
        self._address = stubs.address
        self.channel = grpc.insecure_channel(stubs.address)
        self.tokens: dict[str, str] = {}
        status = stubs.call(pb.StatusRequest())
        assert isinstance(status, pb.StatusResponse)
        version = tuple(map(int, status.version.split(".")[:3]))
        # etcd 3.5.16 lets everybody renew and list leases.
        self.checks_renewals_and_lists = not is_etcd or version >= (3, 5, 30)
        self.as_root("lease/grant", ID=EARLY_LEASE, TTL=600)
        self.as_root("kv/put", key=b("secret/early"), lease=EARLY_LEASE)
        grant = pb.AuthRoleGrantPermissionRequest(name="app")
        grant.perm.permType = grant.perm.READWRITE
        grant.perm.key, grant.perm.range_end = b"app/", b"app0"
        self.administer(
            pb.AuthRoleAddRequest(name="app"),
            grant,
            pb.AuthUserAddRequest(name="root", password=PASSWORD),
            pb.AuthUserGrantRoleRequest(user="root", role="root"),
            pb.AuthEnableRequest(),
        )
        self._log_in("root")

    def post(self, user: str, path: str, **fields: object) -> Fields:
        """Send a request to the JSON gateway, and return the response or the error."""
        headers = {"Authorization": self.tokens[user]} if user in self.tokens else {}
        with closing(HTTPConnection(self._address, timeout=60)) as connection:
            connection.request("POST", f"/v3/{path}", json.dumps(fields), headers)
            response: Fields = json.loads(connection.getresponse().readline())
        return response

    def as_root(self, path: str, **fields: object) -> Fields:
        response = self.post("root", path, **fields)
        assert "code" not in response, response
        return response

    def administer(self, *requests: object) -> None:
        for request in requests:
            assert self.error_of("root", request) is None, request

    def _log_in(self, name: str) -> None:
        login = self.post("", "auth/authenticate", name=name, password=PASSWORD)
        self.tokens[name] = login["token"]

    def add_user(self, name: str, *roles: str) -> None:
        self.administer(pb.AuthUserAddRequest(name=name, password=PASSWORD))
        for role in roles:
            self.administer(pb.AuthUserGrantRoleRequest(user=name, role=role))
        self._log_in(name)

    def new_holder(self) -> tuple[str, int]:
        """Return a new user with the role ``app``, and its lease, which has one key."""
        lease = next(_NUMBERS)
        user = f"user{lease}"
        self.add_user(user, "app")
        assert self.error_of(user, pb.LeaseGrantRequest(ID=lease, TTL=600)) is None
        assert self.error_of(user, pb.PutRequest(key=b"app/%d" % lease, lease=lease)) is None
        return user, lease

    def error_of(self, user: str, request: Any) -> str | None:
        """Make a gRPC call, and return the text of its error."""
        call: Any = self.channel.unary_unary(_PATHS[type(request)])
        metadata = [("token", self.tokens[user])] if user in self.tokens else []
        try:
            call(request.SerializeToString(), timeout=60, metadata=metadata)
        except grpc.RpcError as error:
            return error.details()
        return None

    def key_count(self, lease: int) -> int:
        return len(self.as_root("lease/timetolive", ID=lease, keys=True).get("keys", ()))


@pytest.fixture(scope="module", params=["etcd", "anchor"])
def server(request, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    directory = tmp_path_factory.mktemp("leases") / request.param
    is_etcd = request.param == "etcd"
    with (
        running_etcd(directory, "", "--bcrypt-cost=4") if is_etcd else running_anchor(directory)
    ) as stubs:
        running = Server(stubs[0] if isinstance(stubs, list) else stubs, is_etcd=is_etcd)
        with closing(running.channel):
            yield running


def test_an_owner_cannot_use_a_lease_with_a_key_beyond_its_permissions(server: Server) -> None:
    user, lease = server.new_holder()
    server.as_root("kv/put", key=b("secret/x"), lease=lease)
    put = pb.PutRequest(key=b"app/more", lease=lease)
    for request in (
        pb.LeaseTimeToLiveRequest(ID=lease, keys=True),
        pb.LeaseRevokeRequest(ID=lease),
        put,
    ):
        assert server.error_of(user, request) == DENIED, request
    for path, fields in (
        ("lease/timetolive", {"ID": lease, "keys": True}),
        ("lease/revoke", {"ID": lease}),
        ("kv/lease/revoke", {"ID": lease}),
        ("kv/put", {"key": b("app/more"), "lease": lease}),
    ):
        assert server.post(user, path, **fields).get("message") == DENIED, path
    if server.checks_renewals_and_lists:
        for request in (
            pb.TxnRequest(success=[pb.RequestOp(request_put=put)]),
            lock_pb2.LockRequest(name=b"app/lock", lease=lease),
            election_pb2.CampaignRequest(name=b"app/election", lease=lease),
        ):
            assert server.error_of(user, request) == DENIED, request
    assert server.error_of(user, pb.LeaseTimeToLiveRequest(ID=lease)) is None
    assert server.key_count(lease) == 2
    server.as_root("kv/deleterange", key=b("secret/x"))
    assert server.error_of(user, pb.LeaseRevokeRequest(ID=lease)) is None


def test_revoking_a_role_ends_the_renewals_on_an_open_stream(server: Server) -> None:
    user, lease = server.new_holder()
    requests: queue.Queue[pb.LeaseKeepAliveRequest | None] = queue.Queue()
    responses: Any = server.channel.stream_stream(
        _PATHS[pb.LeaseKeepAliveRequest],
        pb.LeaseKeepAliveRequest.SerializeToString,
        pb.LeaseKeepAliveResponse.FromString,
    )(iter(requests.get, None), timeout=60, metadata=(("token", server.tokens[user]),))
    requests.put(pb.LeaseKeepAliveRequest(ID=lease))
    assert next(responses).TTL == 600
    server.administer(pb.AuthUserRevokeRoleRequest(name=user, role="app"))
    requests.put(pb.LeaseKeepAliveRequest(ID=lease))
    requests.put(None)
    if server.checks_renewals_and_lists:
        assert (responses.code(), responses.details()) == (
            grpc.StatusCode.PERMISSION_DENIED,
            DENIED,
        )
        assert "result" not in server.post(user, "lease/keepalive", ID=lease)
    assert server.error_of(user, pb.LeaseRevokeRequest(ID=lease)) == DENIED


def test_a_new_user_cannot_reach_the_keys_of_a_deleted_user_with_its_name(server: Server) -> None:
    user, lease = server.new_holder()
    server.administer(pb.AuthUserDeleteRequest(name=user))
    server.add_user(user)
    assert server.error_of(user, pb.LeaseTimeToLiveRequest(ID=lease, keys=True)) == DENIED
    assert server.error_of(user, pb.LeaseRevokeRequest(ID=lease)) == DENIED
    if server.checks_renewals_and_lists:
        assert "leases" not in server.post(user, "lease/leases")
    assert server.key_count(lease) == 1


def test_a_user_without_roles_cannot_see_a_lease_from_before_auth_enable(server: Server) -> None:
    """Where etcd denies the whole list, anchor omits what the user may not see."""
    server.add_user("nobody")
    assert server.error_of("nobody", pb.LeaseTimeToLiveRequest(ID=EARLY_LEASE, keys=True)) == DENIED
    if server.checks_renewals_and_lists:
        assert "leases" not in server.post("nobody", "lease/leases")
    assert {"ID": str(EARLY_LEASE)} in server.as_root("lease/leases")["leases"]

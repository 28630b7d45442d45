"""etcd's users, roles and passwords, which share anchor's permissions."""

from __future__ import annotations

import subprocess
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, cast

import pytest
from gevent.queue import Queue
from google.protobuf.json_format import MessageToJson

from anchor.api.app import etcd_service
from anchor.api.auth.authorizer import authorize_grpc_call
from anchor.api.limits import Limits
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.context import ServiceContext
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.gateway import PATHS
from anchor.etcd.methods import AUTH_METHODS, METHODS
from anchor.etcd.watch.service import WatchService
from anchor.fsm import encode_put
from anchor.replica.errors import NoLeader
from anchor.security.access_policy import CALL_REQUIREMENTS, NO_CALLER, current_caller
from anchor.security.passwords import hash_password, verify_password
from anchor.security.permissions import Permissions
from anchor.security.users import USER
from anchor.system.context_spawn import spawn_on_behalf
from tests.api.callers import Door
from tests.api.serving import serving
from tests.etcd.real import program

if TYPE_CHECKING:
    from collections.abc import Iterator

    from google.protobuf.message import Message

    from anchor.api.net.grpc_socket import GrpcSocket
    from anchor.security.access_policy import Requirement

READ, WRITE, BOTH = pb.Permission.READ, pb.Permission.WRITE, pb.Permission.READWRITE
SECRET = "secret"  # noqa: S105 - a test password


class Etcd:
    """An etcd service with authorization enabled."""

    def __init__(self) -> None:
        self.door = Door()
        self.service = etcd_service(self.door.judged, Limits(request_timeout=1.0))

    def ask(self, user: str, name: str, request: object) -> object:
        """Call a method with this token."""
        self.door.judge.authorize(user.encode(), "")
        return getattr(self.service, name)(request)

    def administer(self, name: str, request: object) -> object:
        """Call a method as the administrator."""
        return self.ask("admin", name, request)

    def log_in(self, name: str, password: str) -> str:
        """Authenticate and return the token."""
        request = pb.AuthenticateRequest(name=name, password=password)
        answer = self.service.authenticate(request)
        return answer.token


@pytest.fixture
def etcd() -> Iterator[Etcd]:
    """Yield a service with the standard test users."""
    yield Etcd()
    current_caller.set(NO_CALLER)


def test_who_knows_a_password_may_do_what_its_roles_may(etcd: Etcd) -> None:
    etcd.administer("user_add", pb.AuthUserAddRequest(name="ann", password=SECRET))
    etcd.administer("role_add", pb.AuthRoleAddRequest(name="app"))
    permission = pb.Permission(permType=READ, key=b"app/", range_end=b"app0")
    granted = pb.AuthRoleGrantPermissionRequest(name="app", perm=permission)
    etcd.administer("role_grant_permission", granted)
    etcd.administer("user_grant_role", pb.AuthUserGrantRoleRequest(user="ann", role="app"))
    token = etcd.log_in("ann", "secret")
    answer = etcd.ask(token, "range", pb.RangeRequest(key=b"app/k"))
    assert isinstance(answer, pb.RangeResponse)
    assert answer.count == 1
    for name, request in (
        ("put", pb.PutRequest(key=b"app/k")),
        ("range", pb.RangeRequest(key=b"app/", range_end=b"app1")),
        ("range", pb.RangeRequest(key=b"other")),
    ):
        with pytest.raises(EtcdError) as refused:
            etcd.ask(token, name, request)
        assert refused.value.code is Code.PERMISSION_DENIED
    assert b"secret" not in b"".join(etcd.door.store.content().values())
    changed = pb.AuthUserChangePasswordRequest(name="ann", password=SECRET[::-1])
    etcd.administer("user_change_password", changed)
    assert etcd.door.judge.access.caller(token.encode()).permissions is None


def test_who_is_removed_keeps_no_lease_any_more(etcd: Etcd) -> None:
    """Otherwise that user's locks would be held forever."""
    lease = etcd.ask("writer", "lease_grant", pb.LeaseGrantRequest(TTL=60))
    assert isinstance(lease, pb.LeaseGrantResponse)
    answers: Queue[pb.LeaseKeepAliveResponse] = Queue()

    def requests() -> Iterator[pb.LeaseKeepAliveRequest]:
        yield pb.LeaseKeepAliveRequest(ID=lease.ID)
        assert answers.get(timeout=60).TTL == 60
        etcd.door.set_access(USER + b"writer", b"")
        yield pb.LeaseKeepAliveRequest(ID=lease.ID)

    with pytest.raises(EtcdError) as refused:
        etcd.service.lease_keep_alive(requests(), answers.put)
    assert refused.value.code is Code.UNAUTHENTICATED


def within(operation: pb.RequestOp) -> pb.TxnRequest:
    """Wrap an operation in the failure branch of a nested transaction."""
    inner = pb.RequestOp(request_txn=pb.TxnRequest(failure=[operation]))
    return pb.TxnRequest(success=[inner])


TELLING = {
    "the old value": pb.PutRequest(key=b"app/k", value=b"new", prev_kv=True),
    "the old values": pb.DeleteRangeRequest(key=b"app/", range_end=b"app0", prev_kv=True),
    "the old value, nested": within(
        pb.RequestOp(request_put=pb.PutRequest(key=b"app/k", prev_kv=True))
    ),
    "whether it is there": pb.PutRequest(key=b"app/none", ignore_value=True),
    "whether it is there, too": pb.PutRequest(key=b"app/none", ignore_lease=True),
    "whether it is there, nested": within(
        pb.RequestOp(request_put=pb.PutRequest(key=b"app/none", ignore_value=True))
    ),
    "a comparison": pb.TxnRequest(compare=[pb.Compare(key=b"app/k")]),
    "a comparison, nested": within(
        pb.RequestOp(request_txn=pb.TxnRequest(compare=[pb.Compare(key=b"app/k")]))
    ),
}


@pytest.mark.parametrize("what", TELLING)
def test_who_may_write_and_not_read_is_not_told_what_was_there(etcd: Etcd, what: str) -> None:
    request = TELLING[what]
    kind = {call.request_type: call.name for call in METHODS.values()}[type(request)]
    before = etcd.door.store.content()
    with pytest.raises(EtcdError) as refused:
        etcd.ask("sender", kind, request)
    assert refused.value.code is Code.PERMISSION_DENIED
    assert etcd.door.store.content() == before
    etcd.ask("sender", "put", pb.PutRequest(key=b"app/k", value=b"new"))


@pytest.mark.parametrize(("name", "password"), [("ann", "wrong"), ("bob", "secret"), ("ann", "")])
def test_a_wrong_password_and_a_wrong_name_are_told_alike(
    etcd: Etcd, name: str, password: str
) -> None:
    etcd.administer("user_add", pb.AuthUserAddRequest(name="ann", password=SECRET))
    with pytest.raises(EtcdError, match="authentication failed, invalid user ID or password"):
        etcd.log_in(name, password)


def test_a_token_will_do_for_a_password(etcd: Etcd) -> None:
    assert etcd.log_in("reader", "reader") == "reader"
    with pytest.raises(EtcdError):
        etcd.log_in("writer", "reader")


@pytest.mark.parametrize(
    ("key", "range_end"), [(b"a", b"c"), (b"a", b"\0"), (b"a", b"a"), (b"\xff", b"\0"), (b"", b"")]
)
def test_a_range_that_is_no_key_and_no_prefix_is_refused(
    etcd: Etcd, key: bytes, range_end: bytes
) -> None:
    etcd.administer("role_add", pb.AuthRoleAddRequest(name="r"))
    asked = pb.Permission(permType=BOTH, key=key, range_end=range_end)
    with pytest.raises(EtcdError) as refused:
        etcd.administer(
            "role_grant_permission", pb.AuthRoleGrantPermissionRequest(name="r", perm=asked)
        )
    assert refused.value.code is Code.INVALID_ARGUMENT


def test_permissions_are_told_as_they_were_granted(etcd: Etcd) -> None:
    """A second grant for the same range replaces the first."""
    etcd.administer("role_add", pb.AuthRoleAddRequest(name="r"))
    granted = [
        pb.Permission(permType=WRITE, key=b"k"),
        pb.Permission(permType=BOTH, key=b"p", range_end=b"q"),
        pb.Permission(permType=READ, key=b"\0", range_end=b"\0"),
    ]
    for each in (pb.Permission(permType=READ, key=b"k"), *granted):
        request = pb.AuthRoleGrantPermissionRequest(name="r", perm=each)
        etcd.administer("role_grant_permission", request)
    answer = etcd.administer("role_get", pb.AuthRoleGetRequest(role="r"))
    assert isinstance(answer, pb.AuthRoleGetResponse)
    assert sorted(answer.perm, key=str) == sorted(granted, key=str)
    revoked = pb.AuthRoleRevokePermissionRequest(role="r", key=b"k")
    etcd.administer("role_revoke_permission", revoked)
    with pytest.raises(EtcdError, match="permission is not granted to the role"):
        etcd.administer("role_revoke_permission", revoked)


def test_a_password_is_kept_so_that_it_cannot_be_read() -> None:
    kept = hash_password("secret")
    assert verify_password("secret", kept)
    assert kept != hash_password("secret")
    assert not verify_password("secre", kept)
    assert not verify_password("", "")


READERS = {"reader", "writer", "admin"}
SENDERS = {"sender", "writer", "admin"}
KNOWN = {"reader", "stranger", "one", "monitor", *SENDERS}
EVERYBODY = {"unknown", *KNOWN}
# For each method: a request, and the users who may make it.
CALLERS: dict[str, tuple[object, set[str]]] = {
    "range": (pb.RangeRequest(key=b"app/", range_end=b"app0"), READERS),
    "put": (pb.PutRequest(key=b"app/k"), SENDERS),
    "delete_range": (pb.DeleteRangeRequest(key=b"app/x"), SENDERS),
    "txn": (pb.TxnRequest(compare=[pb.Compare(key=b"app/k")]), READERS | {"one"}),
    "compact": (pb.CompactionRequest(revision=1), {"admin"}),
    "watch": (pb.WatchRequest(), KNOWN),  # each watch of a stream is authorized separately
    "lease_keep_alive": (pb.LeaseKeepAliveRequest(ID=1), KNOWN),
    "lease_grant": (pb.LeaseGrantRequest(TTL=60), KNOWN),
    "lease_revoke": (pb.LeaseRevokeRequest(ID=1), KNOWN),
    "lease_time_to_live": (pb.LeaseTimeToLiveRequest(ID=1), KNOWN),
    "lease_leases": (pb.LeaseLeasesRequest(), KNOWN),
    "member_list": (pb.MemberListRequest(), KNOWN),
    "status": (pb.StatusRequest(), KNOWN),
    "alarm": (pb.AlarmRequest(), {"monitor", "admin"}),
    "authenticate": (pb.AuthenticateRequest(), EVERYBODY),
    "auth_status": (pb.AuthStatusRequest(), EVERYBODY),
    **{call.name: (call.request_type(), {"admin"}) for call in AUTH_METHODS.values()},
}


LINE = cast("GrpcSocket", SimpleNamespace(user="", host="127.0.0.1"))


def test_each_call_says_what_it_needs(etcd: Etcd, monkeypatch: pytest.MonkeyPatch) -> None:
    calls = {call.name: call for call in (*METHODS.values(), *AUTH_METHODS.values())}
    assert calls.keys() == CALL_REQUIREMENTS.keys() == CALLERS.keys()
    monkeypatch.delitem(cast("dict[str, Requirement]", CALL_REQUIREMENTS), "status")
    with pytest.raises(EtcdError) as refused:
        authorize_grpc_call(etcd.door.judge, b"admin", LINE, "status")
    assert refused.value.code is Code.PERMISSION_DENIED
    assert etcd.door.ask("admin", "POST", "/v3/maintenance/status").status_code == 403


def test_each_caller_may_do_the_calls_that_it_may_and_no_others(etcd: Etcd) -> None:
    streams = {call.name for call in METHODS.values() if call.is_streaming}
    for name, (request, allowed) in CALLERS.items():
        for user in sorted(EVERYBODY):
            try:
                authorize_grpc_call(etcd.door.judge, user.encode(), LINE, name)
                if name not in streams:
                    getattr(etcd.service, name)(request)
                code = None
            except EtcdError as error:
                code = error.code
            except KeyError:  # the fake store's status is incomplete
                code = None
            refusal = Code.PERMISSION_DENIED if user in KNOWN else Code.UNAUTHENTICATED
            is_refused = code in {Code.PERMISSION_DENIED, Code.UNAUTHENTICATED}
            assert (name, user, is_refused) == (name, user, user not in allowed)
            assert not is_refused or code is refusal


def test_who_brings_no_token_is_told_so_as_by_etcd(etcd: Etcd) -> None:
    """Clients of etcd retry an invalid token a hundred times, but not a missing one."""
    with pytest.raises(EtcdError, match="user name is empty") as refused:
        authorize_grpc_call(etcd.door.judge, None, LINE, "range")
    assert refused.value.code is Code.INVALID_ARGUMENT


REFUSALS = {
    None: (400, 3, "etcdserver: user name is empty"),
    "unknown": (401, 16, "etcdserver: invalid auth token"),
    "known": (403, 7, "etcdserver: permission denied"),
}


@pytest.mark.parametrize("path", PATHS)
def test_each_call_in_json_refuses_the_same_callers_in_etcds_words(etcd: Etcd, path: str) -> None:
    name, streams = PATHS[path].name, PATHS[path].is_streaming
    request, allowed = CALLERS[name]
    if "unknown" in allowed:
        return
    for user in [None, *sorted(EVERYBODY - allowed)]:
        answer = etcd.door.ask(user, "POST", f"/v3/{path}", MessageToJson(cast("Message", request)))
        status, code, text = REFUSALS.get(user, REFUSALS["known"])
        if name == "watch":  # the watch is created and cancelled in one response
            told = answer.json["result"]
            assert (answer.status_code, told["created"], told["canceled"]) == (200, True, True)
            assert told["cancel_reason"].endswith(f" desc = {text}")
            continue
        told = answer.json["error"] if streams else answer.json
        assert (answer.status_code, told["message"]) == (status, text)
        assert told["grpc_code" if streams else "code"] == code


def test_who_asks_while_nobody_can_tell_who_it_is_tries_elsewhere(etcd: Etcd) -> None:
    """That status makes clients try another node."""
    etcd.door.store.error = NoLeader("node7 is gone")
    for path in ("kv/range", "lease/keepalive", "watch"):
        answer = etcd.door.ask("unknown", "POST", f"/v3/{path}")
        assert (answer.status_code, "node7" in answer.text) == (503, False)


def test_who_is_not_known_hears_nothing_of_the_cluster_from_etcds_calls(etcd: Etcd) -> None:
    etcd.door.judge.clear_caller()
    told = etcd.service.auth_status(pb.AuthStatusRequest())
    assert told == pb.AuthStatusResponse(header=pb.ResponseHeader(), enabled=True)
    known = etcd.ask("reader", "auth_status", pb.AuthStatusRequest())
    assert isinstance(known, pb.AuthStatusResponse)
    assert known.header.revision


def test_etcdctl_administers_users() -> None:
    path = program("etcdctl")
    with serving({"TEST_USERS": "ann", "TEST_ADMIN": "root"}) as server:

        def etcdctl(user: str, *words: str) -> tuple[int, str]:
            command = [path, f"--endpoints=127.0.0.1:{server.port}", f"--user={user}"]
            done = subprocess.run(
                [*command, *words], capture_output=True, text=True, timeout=60, check=False
            )
            return done.returncode, done.stdout + done.stderr

        for words in (
            "user add bob:pw", "role add app", "role grant-permission app readwrite --prefix app/",
            "user grant-role bob app",
        ):  # fmt: skip
            assert etcdctl("root:root", *words.split())[0] == 0, words
        assert etcdctl("bob:pw", "put", "app/k", "v") == (0, "OK\n")
        assert etcdctl("bob:pw", "get", "app/k")[1] == "app/k\nv\n"
        assert "permission denied" in etcdctl("bob:pw", "get", "k")[1]
        assert "authentication failed" in etcdctl("bob:wrong", "get", "app/k")[1]
        assert "permission denied" in etcdctl("bob:pw", "user", "list")[1]
        assert etcdctl("root:root", "role", "get", "app")[1].count("app/") == 4


def test_a_watch_is_told_only_what_its_user_may_read(etcd: Etcd) -> None:
    """At creation or on revocation; other watches of the stream continue."""
    etcd.door.judge.authorize(b"reader", "")
    watch = WatchService(ServiceContext(etcd.door.judged, 1.0))
    requests: Queue[pb.WatchRequest] = Queue()
    told: Queue[Any] = Queue()
    stream = spawn_on_behalf(watch.watch, iter(requests.get, None), told.put)
    try:
        for key, range_end in ((b"other/", b"other0"), (b"app/", b"app1"), (b"app/", b"app0")):
            create = pb.WatchCreateRequest(key=key, range_end=range_end)
            requests.put(pb.WatchRequest(create_request=create))
        answers = [told.get(timeout=60) for _ in range(3)]
        assert [answer.canceled for answer in answers] == [True, True, False]
        assert all("PermissionDenied" in answer.cancel_reason for answer in answers[:2])
        etcd.door.store.write(encode_put(b"app/k", b"seen"), b"app/k", 1)
        assert pb.WatchResponse.FromString(told.get(timeout=60)).events[0].kv.value == b"seen"
        etcd.door.grant("reader", Permissions())
        etcd.door.store.write(encode_put(b"app/k", b"not seen"), b"app/k", 1)
        ended = told.get(timeout=60)
        assert (ended.canceled, [*ended.events]) == (True, [])
        assert "PermissionDenied" in ended.cancel_reason
    finally:
        stream.kill()

"""The services have exactly the permissions of their caller."""

import gevent
import pytest
from gevent.event import Event

from anchor.api.store import with_authorization
from anchor.etcd import election_pb2, lock_pb2
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.service import EtcdService
from anchor.fsm import SetAccess, encode_command
from anchor.security.access_policy import Policy
from anchor.security.permissions import Permissions, prefix_range
from anchor.security.users import USER, Token, User, hash_token, token_record_name
from tests.support.etcd.nodes import TIMEOUT_SECONDS
from tests.support.waiting import run_until

APP = (prefix_range(b"app/"),)


class Users:
    """Calls a real node as one of several users, each call on its own greenlet."""

    def __init__(self, node):
        self._node = node
        self._store = with_authorization(node.store, Policy(), TIMEOUT_SECONDS)
        self._service = EtcdService(self._store, TIMEOUT_SECONDS, user_admin=self._store.user_admin)

    def grant(self, name, permissions):
        records = (
            (USER + name.encode(), User(permissions).encode()),
            (token_record_name(hash_token(name.encode())), Token(name).encode()),
        )
        command = SetAccess(self._node.state.access_records.access_version, records)
        self._node.store.write(encode_command(command), None, TIMEOUT_SECONDS)

    def start(self, user, method, *arguments):
        def run():
            self._store.authorizer.authorize(user.encode(), None)
            try:
                return getattr(self._service, method)(*arguments)
            except EtcdError as error:
                return error.code

        return gevent.spawn(run)

    def call(self, *arguments):
        return self.start(*arguments).get(timeout=TIMEOUT_SECONDS)

    def count(self, prefix):
        return self.call(
            "ann", "range", pb.RangeRequest(key=prefix + b"/", range_end=prefix + b"0")
        ).count

    def await_watchers(self, count):
        run_until(lambda: self._node.watches.count == count, TIMEOUT_SECONDS)


@pytest.fixture
def users(node):
    users = Users(node)
    for name, permissions in {
        "ann": (APP, APP),
        "bob": (APP, APP),
        "reader": (APP, ()),
        "sender": ((), APP),
    }.items():
        users.grant(name, Permissions(*permissions))
    return users


def test_denied_call_leaves_no_key(users):
    lease = users.call("ann", "lease_grant", pb.LeaseGrantRequest(TTL=60)).ID
    for user, fields in (("reader", {}), ("sender", {}), ("bob", {"lease": lease})):
        request = lock_pb2.LockRequest(name=b"app/denied", **fields)
        assert users.call(user, "lock", request) is Code.PERMISSION_DENIED
    observed = iter([election_pb2.LeaderRequest(name=b"app/denied")])
    assert users.call("sender", "observe", observed, pytest.fail) is Code.PERMISSION_DENIED
    assert users.count(b"app/denied") == 0


def test_revoked_permission_ends_a_waiter_and_an_observer(users):
    name, seen = b"app/revoked", []
    held = users.call("ann", "lock", lock_pb2.LockRequest(name=name))
    observed = iter([election_pb2.LeaderRequest(name=name)])
    calls = [
        users.start("bob", "lock", lock_pb2.LockRequest(name=name)),
        users.start("bob", "observe", observed, seen.append),
    ]
    users.await_watchers(3)
    users.grant("bob", Permissions())
    assert [call.get(timeout=TIMEOUT_SECONDS) for call in calls] == [Code.PERMISSION_DENIED] * 2
    assert [response.kv.key for response in seen] == [held.key]
    users.await_watchers(0)


@pytest.mark.parametrize("is_holder", [False, True])
def test_call_that_is_cancelled_during_its_write_undoes_only_that(users, node, is_holder):
    name = b"app/early%d" % is_holder
    lease = users.call("ann", "lease_grant", pb.LeaseGrantRequest(TTL=60)).ID
    request = lock_pb2.LockRequest(name=name, lease=lease)
    if is_holder:
        users.call("ann", "lock", request)
    revision, call = node.state.revision, users.start("ann", "lock", request)
    gevent.sleep(0)
    call.kill()
    waiters = users._service.lock.__self__._waiters
    run_until(lambda: not waiters._calls, TIMEOUT_SECONDS)
    assert (node.state.revision - revision, users.count(name)) == ((1, 1) if is_holder else (2, 0))


def test_late_cleanup_of_a_repeated_call_does_not_release_the_first_call(users, monkeypatch):
    name, waiters = b"app/late", users._service.lock.__self__._waiters
    held = users.call("ann", "lock", lock_pb2.LockRequest(name=name))
    lease = users.call("ann", "lease_grant", pb.LeaseGrantRequest(TTL=60)).ID
    request = lock_pb2.LockRequest(name=name, lease=lease)
    first = users.start("ann", "lock", request)
    users.await_watchers(2)
    repeated = users.start("ann", "lock", request)
    users.await_watchers(4)
    txn, is_delayed, may_proceed = waiters._kv.txn, Event(), Event()

    def delayed_txn(request):
        is_delayed.set()
        may_proceed.wait()
        return txn(request)

    monkeypatch.setattr(waiters._kv, "txn", delayed_txn)
    repeated.kill()
    assert is_delayed.wait(TIMEOUT_SECONDS)
    users.call("ann", "unlock", lock_pb2.UnlockRequest(key=held.key))
    assert first.get(timeout=TIMEOUT_SECONDS).key
    may_proceed.set()
    run_until(lambda: not waiters._calls, TIMEOUT_SECONDS)
    assert users.count(name) == 1


def test_observer_of_a_name_that_no_key_can_have_is_refused(users):
    observed = iter([election_pb2.LeaderRequest(name=b"app/" + bytes(5000))])
    assert users.call("ann", "observe", observed, pytest.fail) is Code.INVALID_ARGUMENT

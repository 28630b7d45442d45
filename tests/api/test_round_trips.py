"""How many sequential requests and consensus rounds the common operations take.

A round is a write (W) or a linearizable read (R). The clients call a real node in this process, and
their clock stands still, so nothing is renewed or retried.
"""

import asyncio
import time
from http.client import HTTPMessage
from unittest import mock

import gevent
import pytest
from falcon.testing import simulate_request

from anchor.api.app import create_app, etcd_service
from anchor.api.kv import transactions
from anchor.api.limits import Limits
from anchor.api.store import with_authorization
from anchor.cli.commands import dispatch
from anchor.cli.parse import parse_command_line
from anchor.client import Client, aio
from anchor.client.discovery.manager import RegistrationManager
from anchor.client.discovery.plan import DesiredState, RegistrationState
from anchor.client.http.connections import Response
from anchor.client.http.pool import ConnectionPool
from anchor.client.sync_io import run_sync
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd import lock_pb2
from anchor.node.consistency import Consistency
from anchor.security.access_policy import Policy
from anchor.security.permissions import ALL_KEYS, Permissions
from tests.support.api.users import add_user

ENDPOINT = "127.0.0.1:8001"  # never contacted
LONG = 600.0
INSTANCE = b"services/web/a:1"


class Trips:
    """Serves the clients' requests, as an ordinary user if ``is_secure``, and records them."""

    def __init__(self, store, is_secure):
        store.commit()  # starts the history
        if is_secure:
            add_user(store, "ann", Permissions((ALL_KEYS,), (ALL_KEYS,)))
        self.discovery = ["GET /whoami", "GET /members"] if is_secure else ["GET /status"]
        # The key may be encrypted, and a user may lack the permission to read it.
        self.before_put = ["GET /whoami", "GET /kv R"] if is_secure else ["GET /kv R"]
        # The node must know all keys of a session before it lets a user delete them.
        self.close = "DELETE /sessions RW" if is_secure else "DELETE /sessions W"
        self._calls, self._requests = store.calls, []
        self._store = with_authorization(store, Policy(is_secure=is_secure), LONG)
        limits = Limits(request_timeout=LONG)
        self._app, self._etcd = create_app(self._store, limits), etcd_service(self._store, limits)

    async def exchange(self, _endpoint, request, *_):
        headers = {"Host": ENDPOINT, "Authorization": "Bearer ann", **request.headers}
        result, rounds = self._count(
            lambda: simulate_request(
                self._app, request.method, request.path, headers=headers, body=request.body
            )
        )
        self._requests.append(f"{request.method} /{request.path.split('/')[1]} {rounds}".strip())
        fields = HTTPMessage()
        for name, value in result.headers.items():
            fields[name] = value
        return Response(result.status_code, fields, result.content)

    def etcd(self, method, request):
        """Return the response and the rounds of an etcd call."""

        def call():
            self._store.authorizer.authorize(b"ann", None)
            return getattr(self._etcd, method)(request)

        return self._count(call)

    def take(self):
        """Return the requests since the last call, each with its rounds."""
        requests, self._requests = self._requests, []
        return requests

    def _count(self, call):
        self._calls.clear()
        result = gevent.spawn(call).get()
        names = [each[0] for each in self._calls if Consistency.STALE not in each]
        return result, "".join("W" if name in {"write", "transact"} else "R" for name in names)


@pytest.fixture(params=[False, True], ids=["open", "authorized"])
def trips(request, store, monkeypatch):
    trips = Trips(store, request.param)
    monkeypatch.setattr(ConnectionPool, "exchange", trips.exchange)
    if request.param:
        monkeypatch.setenv("ANCHOR_TOKEN", "ann")
    monkeypatch.setattr(time, "clock_gettime", lambda _: 1000.0)
    return trips


def test_put_and_lock(trips):
    def blocking():
        with Client(ENDPOINT) as client:
            client.put("k", "1")
            client.put("k", "2")
            with client.lock("job", ttl=LONG):
                pass

    async def with_asyncio():
        async with aio.Client(ENDPOINT) as client:
            await client.put("k", "1")
            await client.put("k", "2")
            async with client.lock("job", ttl=LONG):
                pass

    first_put = ["POST /sessions W", "PUT /kv W", *trips.discovery]
    lock = ["POST /sessions W", "POST /txn W", "GET /kv R", trips.close]
    expected = [*first_put, "PUT /kv W", *lock, trips.close]
    blocking()
    assert trips.take() == expected
    asyncio.run(with_asyncio())
    assert trips.take() == expected


def test_put_subcommand(trips):
    words = ["put", "k", "v", "--endpoints", ENDPOINT]
    assert dispatch.run(parse_command_line(words, {}, "anchor")) == 0
    assert trips.take() == [*trips.before_put, "PUT /kv W"]


def register(value):
    """Run the first round of the manager that both clients use, and return the state."""
    with Client(ENDPOINT) as client:
        caller = client._operations.caller_through(None, pytest.fail)
        manager = RegistrationManager(caller, mock.Mock(), LONG)
        state = RegistrationState(INSTANCE, None, DesiredState(value, is_forced=True))
        manager.add(state)
        run_sync(manager._round())
    return state


def test_register_and_take_over(trips, store):
    new = ["POST /sessions W", "POST /txn W", *trips.discovery]
    assert register(b"first").is_held
    assert trips.take() == new
    assert register(b"second").is_held
    assert trips.take() == [*new, "POST /txn W"]
    assert store.values[INSTANCE].value == b"second"


def test_register_reads_again_if_the_results_were_compacted(trips, monkeypatch):
    register(b"first")
    real, errors = transactions.operation_results, [transactions._results_lost("compacted")]

    def results(*arguments):
        if errors:
            raise errors.pop()
        return real(*arguments)

    monkeypatch.setattr(transactions, "operation_results", results)
    state = register(b"second")
    assert (state.is_held, state.states_refusal) == (True, None)
    assert "POST /txn R" in trips.take()


def test_etcd_lease_and_lock(trips):
    lease, grant = trips.etcd("lease_grant", pb.LeaseGrantRequest(TTL=60))
    held, lock = trips.etcd("lock", lock_pb2.LockRequest(name=b"job", lease=lease.ID))
    _, unlock = trips.etcd("unlock", lock_pb2.UnlockRequest(key=held.key))
    _, lock_without_lease = trips.etcd("lock", lock_pb2.LockRequest(name=b"job"))
    assert (grant, lock, unlock, lock_without_lease) == ("W", "W", "W", "WW")

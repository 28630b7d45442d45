"""Every operation of the store is authorized by the wrapper."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest

from anchor.api.app import etcd_service
from anchor.api.limits import Limits
from anchor.api.store import Store
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.error_mapping import to_etcd_error
from anchor.etcd.errors import Code, EtcdError
from anchor.fsm import (
    ListQuery,
    Transaction,
    encode_command,
    encode_put,
)
from anchor.fsm import Put as Put
from anchor.node.consistency import Consistency
from anchor.node.reads.context import ReadContext
from anchor.replica.errors import Forbidden, PermissionsChanged
from anchor.security.access_policy import NO_CALLER, current_caller
from anchor.security.permissions import NO_PERMISSIONS
from tests.api.callers import USERS, Door

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.api.auth.authorized_store import AuthorizedStore
    from anchor.fsm import Result, SessionResult

KEY, PREFIX, NEWEST = b"app/k", b"app/", Consistency.LINEARIZABLE
SPAN = PREFIX, b"app0"


JUDGED: dict[str, Callable[[AuthorizedStore], object]] = {
    "read": lambda store: store.read(KEY, NEWEST, 1.0),
    "read_as_of": lambda store: store.read_as_of(KEY, 1, NEWEST, 1.0),
    "get_as_of": lambda store: store.get_as_of(KEY, 1),
    "deleted_before": lambda store: store.deleted_before(KEY, 1),
    "get_first": lambda store: store.get_first(PREFIX),
    "between": lambda store: store.between(SPAN, 1, ReadContext()),
    "keys": lambda store: store.keys(ListQuery(PREFIX), 9, NEWEST, 1.0),
    "locks": lambda store: store.locks(ListQuery(PREFIX), 9, NEWEST, 1.0),
    "entries": lambda store: store.entries(PREFIX, NEWEST, 1.0),
    "backup": lambda store: store.backup(NEWEST, 1.0),
    "write": lambda store: store.write(encode_put(KEY, b"x"), KEY, 1.0),
    "write_all": lambda store: store.write_all([encode_put(KEY, b"x")], 1.0),
    "transact": lambda store: store.transact(
        encode_command(Transaction((), (Put(KEY, b"x"),))), frozenset({KEY}), 1.0
    ),
}
"""A call of each method that accesses keys, all under ``app/``."""

JUDGED_ELSEWHERE = {
    "keys_of_session",  # by the session's keys
    "replaced_at",  # see below
    "watches",  # has its own wrapper
    # These are authorized per route.
    "events",
    "figures",
    "health",
    "membership",
    "status",
}
ABOUT_NO_KEY = {
    "access_records",
    "applied_index",
    "cluster_id",
    "compacted",
    "election_timeout_seconds",
    "leader_id",
    "member_id",
    "remembers",
    "revision",
    "seconds_left",
    "session",
    "sessions",
    "speaks_history",
    "speaks_sessions",
    "stop",
    "term",
    "when_rights_change",
}


@pytest.fixture
def door() -> Iterator[Door]:
    yield Door()
    current_caller.set(NO_CALLER)


def test_it_is_known_of_all_that_a_node_does_who_may_have_it_done() -> None:
    """Otherwise a new method could be added without authorization."""
    there = {name for kind in Store.__mro__ for name in vars(kind) if not name.startswith("_")}
    assert there == JUDGED.keys() | JUDGED_ELSEWHERE | ABOUT_NO_KEY


@pytest.mark.parametrize("name", JUDGED)
def test_nobody_has_anything_done_with_keys_of_others(door: Door, name: str) -> None:
    before = door.store.content()
    door.judge.authorize(b"stranger", "")
    with pytest.raises(Forbidden):
        JUDGED[name](door.judged)
    assert door.store.content() == before
    door.judge.authorize(b"admin", "")
    JUDGED[name](door.judged)


def test_what_was_replaced_is_told_to_who_may_read_it(door: Door) -> None:
    """A write-only user still sees which key changed."""
    door.judge.authorize(b"sender", "")
    door.judged.write(encode_put(KEY, b"new"), KEY, 1.0)
    assert door.judged.replaced_at(door.store.revision) == [(KEY, None)]
    door.judge.authorize(b"reader", "")
    ((_, before),) = door.judged.replaced_at(door.store.revision)
    assert before


# ----------------------------------------------------------------- revoked permissions


@pytest.fixture
def losing_rights(door: Door) -> Door:
    """Return an application whose writer loses all permissions right after each transaction."""
    transact = door.store.transact

    def transact_and_revoke(
        command: bytes, keys: frozenset[bytes] | None, timeout_seconds: float
    ) -> Result | SessionResult:
        result = transact(command, keys, timeout_seconds)
        door.grant("writer", NO_PERMISSIONS)
        return result

    door.store.transact = transact_and_revoke  # type: ignore[method-assign]
    return door


def test_nobody_is_told_that_nothing_was_done_because_he_lost_a_right_since(
    losing_rights: Door,
) -> None:
    """The client would retry it. A read-only transaction is reported as denied."""
    for operations, told in (
        ([{"put": "app/k", "value": "new"}, {"get": "app/k"}], (409, "sequence_forgotten")),
        ([{"get": "app/k"}], (403, "forbidden")),
    ):
        losing_rights.grant("writer", USERS["writer"])
        answer = losing_rights.ask("writer", "POST", "/txn", json.dumps({"then": operations}))
        assert (answer.status_code, answer.json["code"]) == told
        assert losing_rights.store.values[KEY].value == b"new"


@pytest.mark.parametrize(("method", "path"), [("PUT", "/kv/app/k"), ("DELETE", "/kv?prefix=app/")])
def test_no_write_is_judged_for_ever_where_rights_change_all_the_time(
    door: Door, method: str, path: str
) -> None:
    """On a slow link, the leader may have newer permissions at every attempt."""

    def sent_back(*_: object) -> Result:
        raise PermissionsChanged("rights have changed meanwhile; nothing was written")

    door.judged._write = sent_back  # type: ignore[assignment]
    door.store.transact = sent_back  # type: ignore[method-assign, assignment]
    answer = door.ask("writer", method, path)
    assert (answer.status_code, answer.json["code"]) == (503, "rights_changed")
    # This is the gRPC code for "not applied".
    assert to_etcd_error(PermissionsChanged("")).code is Code.RESOURCE_EXHAUSTED


def test_who_lost_a_right_since_is_told_what_he_has_deleted(losing_rights: Door) -> None:
    """It also reports that keys may remain. The next request is denied."""
    answer = losing_rights.ask("writer", "DELETE", "/kv?prefix=app/")
    assert (answer.json["deleted"], answer.json["next"]) == (1, "app/")
    assert losing_rights.ask("writer", "DELETE", "/kv?prefix=app/").status_code == 403


def test_nor_is_a_client_of_etcds(losing_rights: Door) -> None:
    """Some clients would log in again and resend it."""
    etcd = etcd_service(losing_rights.judged, Limits(request_timeout=1.0))
    look = pb.RequestOp(request_range=pb.RangeRequest(key=KEY))
    write = pb.RequestOp(request_put=pb.PutRequest(key=KEY, value=b"new"))
    for operations, code in (
        ([write, look], Code.UNAVAILABLE),
        ([look], Code.PERMISSION_DENIED),
    ):
        losing_rights.grant("writer", USERS["writer"])
        losing_rights.judge.authorize(b"writer", "")
        with pytest.raises(EtcdError) as refusal:
            etcd.txn(pb.TxnRequest(success=operations))
        assert refusal.value.code is code
        assert losing_rights.store.values[KEY].value == b"new"

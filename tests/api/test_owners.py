"""Ownership of sessions, leases and idempotency keys, over HTTP and the etcd API."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest

from anchor.api.app import etcd_service
from anchor.api.limits import Limits
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from anchor.fsm import CloseSession, KeepAlive, OpenSession, SessionResult, encode_command
from anchor.security.access_policy import NO_CALLER, Policy, current_caller
from anchor.security.permissions import Permissions, prefix_range
from tests.api.callers import LINES, Door

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from falcon.testing import Result as Response

BOTH = prefix_range(b"app/"), prefix_range(b"own/")


class Doors(Door):
    """Adds the etcd API. The users ``writer`` and ``other`` have the same permissions."""

    def __init__(self, policy: Policy | None = None) -> None:
        super().__init__(policy)
        for name in ("writer", "other"):
            self.let_in(name, Permissions(BOTH, BOTH))
        self.let_in("stranger", Permissions((BOTH[1],), (BOTH[1],)))
        self.etcd = etcd_service(self.judged, Limits(request_timeout=1.0))

    def call(self, user: str, name: str, request: object) -> object:
        """Make an etcd call as a user; return the response or the error code."""
        self.judge.authorize(user.encode(), "")
        try:
            return getattr(self.etcd, name)(request)
        except EtcdError as error:
            return error.code

    def renew(self, user: str, lease: int) -> int:
        """Renew a lease and return its TTL."""
        self.judge.authorize(user.encode(), "")
        answers: list[pb.LeaseKeepAliveResponse] = []
        requests = iter((pb.LeaseKeepAliveRequest(ID=lease),))
        self.etcd.lease_keep_alive(requests, answers.append)
        return answers[0].TTL

    def grant_lease(self, user: str, lease: int = 0) -> int:
        """Grant a lease and return its id."""
        answer = self.call(user, "lease_grant", pb.LeaseGrantRequest(TTL=60, ID=lease))
        assert isinstance(answer, pb.LeaseGrantResponse)
        return answer.ID

    def open(self, user: str | None) -> str:
        """Open a session and return its id."""
        return str(self.ask(user, "POST", "/sessions").json["session"])


@pytest.fixture
def doors() -> Iterator[Doors]:
    yield Doors()
    current_caller.set(NO_CALLER)


def txn(session: str) -> str:
    """Return a transaction that attaches a key to a session in its ``else`` branch."""
    put = {"put": "own/t", "value": "x", "session": session}
    return json.dumps({"if": [{"key": "own/t", "version": 0}], "then": [], "else": [put]})


IN_SESSION: dict[str, Callable[[Doors, str, str], Response]] = {
    "keepalive": lambda d, user, s: d.ask(user, "POST", f"/sessions/{s}/keepalive"),
    "put": lambda d, user, s: d.ask(user, "PUT", f"/kv/own/k?session={s}", "x"),
    "a line": lambda d, user, s: d.ask(
        user, "POST", "/kv", json.dumps({"key": "own/k", "value": "x", "session": s}), **LINES
    ),
    "a transaction": lambda d, user, s: d.ask(user, "POST", "/txn", txn(s)),
    "a numbered write": lambda d, user, s: d.ask(
        user, "PUT", "/kv/own/k", "x", X_Session=s, X_Sequence="1"
    ),
    "a numbered deletion": lambda d, user, s: d.ask(
        user, "DELETE", "/kv/own/k", X_Session=s, X_Sequence="1"
    ),
    "a numbered transaction": lambda d, user, s: d.ask(
        user, "POST", "/txn", '{"then":[]}', X_Session=s, X_Sequence="1"
    ),
    "delete": lambda d, user, s: d.ask(user, "DELETE", f"/sessions/{s}"),
}


@pytest.mark.parametrize("how", IN_SESSION)
def test_a_session_is_its_owners_alone_whoever_knows_its_id(doors: Doors, how: str) -> None:
    """Knowing its id and having the same key permissions is not enough."""
    session = doors.open("writer")
    before = doors.store.content()
    for user in ("other", "stranger"):
        answer = IN_SESSION[how](doors, user, session)
        assert answer.status_code == 403
        assert answer.json["code"] == ("session_foreign" if "numbered" in how else "forbidden")
        assert "not its own" in answer.json["detail"]
        assert doors.store.content() == before
    assert IN_SESSION[how](doors, "writer", session).status_code == 200
    assert IN_SESSION[how](doors, "admin", doors.open("writer")).status_code == 200


CALLS: dict[str, Callable[[int], object]] = {
    "put": lambda lease: pb.PutRequest(key=b"own/k", lease=lease),
    "txn": lambda lease: pb.TxnRequest(
        failure=[
            pb.RequestOp(
                request_txn=pb.TxnRequest(
                    success=[
                        pb.RequestOp(request_put=pb.PutRequest(key=b"own/k", value=b"x")),
                        pb.RequestOp(request_put=pb.PutRequest(key=b"own/l", lease=lease)),
                    ]
                )
            )
        ]
    ),
    "lease_revoke": lambda lease: pb.LeaseRevokeRequest(ID=lease),
}


@pytest.mark.parametrize("name", CALLS)
@pytest.mark.parametrize("chosen", [0, 7, -7])
def test_a_lease_is_its_owners_alone_though_all_may_know_its_number(
    doors: Doors, name: str, chosen: int
) -> None:
    """This holds whether the client or the server chose its id."""
    lease = doors.grant_lease("writer", chosen)
    before = doors.store.content()
    for user in ("other", "stranger"):
        assert doors.call(user, name, CALLS[name](lease)) is Code.PERMISSION_DENIED
        assert doors.store.content() == before
    assert not isinstance(doors.call("writer", name, CALLS[name](lease)), Code)
    lease = doors.grant_lease("writer")
    assert not isinstance(doors.call("admin", name, CALLS[name](lease)), Code)


def test_a_keepalive_of_anothers_lease_does_nothing_and_ends_no_stream(doors: Doors) -> None:
    """It is treated as a missing lease, because all leases of a client share one stream."""
    lease, own = doors.grant_lease("writer"), doors.grant_lease("other")
    before = doors.store.machine.session(lease), doors.store.machine.session(own)
    doors.judge.authorize(b"other", "")
    answers: list[pb.LeaseKeepAliveResponse] = []
    requests = (pb.LeaseKeepAliveRequest(ID=each) for each in (lease, own, 99))
    doors.store.clock_ms += 5
    doors.etcd.lease_keep_alive(requests, answers.append)
    assert [answer.TTL for answer in answers] == [0, 60, 0]
    assert doors.store.machine.session(lease) == before[0]
    assert doors.store.machine.session(own) != before[1]
    assert doors.renew("writer", lease) == doors.renew("admin", lease) == 60


def test_what_a_lease_holds_is_told_to_its_owner_and_how_long_it_lasts_to_all(doors: Doors) -> None:
    """The TTL is public because DNS servers request it, and readers see it on the key."""
    doors.let_in("writer", Permissions((), (BOTH[0],)))
    lease = doors.grant_lease("writer")
    doors.call("writer", "put", pb.PutRequest(key=b"app/secret", lease=lease))
    told = {}
    for user in ("writer", "admin", "other", "stranger"):
        for keys in (False, True):
            request = pb.LeaseTimeToLiveRequest(ID=lease, keys=keys)
            answer = doors.call(user, "lease_time_to_live", request)
            told[user, keys] = (
                answer
                if isinstance(answer, Code)
                else [*getattr(answer, "keys", ()), getattr(answer, "grantedTTL", 0)]
            )
    assert {told[user, False][0] for user, _ in told} == {60}  # type: ignore[index]
    assert told["writer", True] == told["admin", True] == [b"app/secret", 60]
    assert told["other", True] == [b"app/secret", 60]  # it has read permission
    assert told["stranger", True] is Code.PERMISSION_DENIED


def test_who_lists_leases_sees_his_own_and_those_of_nobody(doors: Doors) -> None:
    """An administrator lists all."""
    leases = {user: doors.grant_lease(user) for user in ("writer", "other")}
    nobodys = OpenSession(60_000, 5, 100, 9)
    doors.store.write(encode_command(nobodys), None, 1)

    def listed(user: str) -> set[int]:
        answer = doors.call(user, "lease_leases", pb.LeaseLeasesRequest())
        assert isinstance(answer, pb.LeaseLeasesResponse)
        return {each.ID for each in answer.leases}

    assert listed("writer") == {leases["writer"], 9}
    assert listed("stranger") == {9}
    assert listed("admin") == {*leases.values(), 9}


def test_an_owner_can_end_what_an_administrator_has_added_to(doors: Doors) -> None:
    lease = doors.grant_lease("writer")
    doors.call("writer", "put", pb.PutRequest(key=b"app/w", lease=lease))
    doors.call("admin", "put", pb.PutRequest(key=b"admins", lease=lease))
    doors.let_in("writer", Permissions())
    request = pb.LeaseRevokeRequest(ID=lease)
    assert isinstance(doors.call("writer", "lease_revoke", request), pb.LeaseRevokeResponse)
    assert {b"app/w", b"admins"}.isdisjoint(doors.store.values)


# ----------------------------------------------------------------- sessions without an owner


def test_a_session_of_nobody_goes_on_for_who_knows_all_of_its_id() -> None:
    """A program keeps its lock when authentication is enabled."""
    doors = Doors(Policy(is_permissive=True))
    session = doors.open(None)
    assert doors.ask(None, "PUT", f"/kv/app/lock?session={session}", "x").status_code == 200
    doors.judge.access.policy = Policy()
    for how in ("keepalive", "put", "a numbered write"):
        assert IN_SESSION[how](doors, "stranger", session).status_code == 200, how
    refused = IN_SESSION["delete"](doors, "stranger", session)
    assert refused.status_code == 403
    assert "app/lock" not in refused.text  # the error must not reveal its keys
    assert IN_SESSION["delete"](doors, "writer", session).status_code == 200


@pytest.mark.parametrize("name", [*CALLS, "keepalive"])
def test_a_lease_of_nobody_is_for_who_may_write_all_that_it_holds(name: str) -> None:
    """Its id is not a secret."""
    doors = Doors(Policy(is_permissive=True))
    current_caller.set(NO_CALLER)
    doors.judge.authorize(None, "")
    lease = doors.etcd.lease_grant(pb.LeaseGrantRequest(TTL=60)).ID
    doors.etcd.put(pb.PutRequest(key=b"app/lock", lease=lease))
    doors.judge.access.policy = Policy()

    def is_done(user: str) -> bool:
        if name == "keepalive":
            return doors.renew(user, lease) == 60
        return not isinstance(doors.call(user, name, CALLS[name](lease)), Code)

    assert not is_done("stranger")
    assert is_done("writer")


def test_a_session_of_nobody_that_http_opened_is_not_used_by_its_number(doors: Doors) -> None:
    """The rest of its id is a secret. An owner may use the number."""
    current_caller.set(NO_CALLER)
    opened = Doors(Policy(is_permissive=True))
    number = int(opened.open(None)[:16], 16)
    opened.judge.access.policy = Policy()
    assert (opened.renew("writer", number), opened.renew("admin", number)) == (0, 60)
    own = int(doors.open("writer")[:16], 16)
    assert (doors.renew("writer", own), doors.renew("other", own)) == (60, 0)


# ----------------------------------------------------------------- a lagging node


def test_a_node_that_is_behind_lets_nobody_use_what_it_has_not_heard_of(doors: Doors) -> None:

    def opened_meanwhile(_key: bytes) -> None:
        doors.store.before = lambda _: None
        opened = OpenSession(60_000, 5, 100, 9, b"writer")
        doors.store.write(encode_command(opened), None, 1)

    for user, ttl in (("other", 0), ("writer", 60)):
        doors.store.before = opened_meanwhile
        assert doors.renew(user, 9) == ttl
        doors.call("writer", "lease_revoke", pb.LeaseRevokeRequest(ID=9))


def test_a_number_that_was_free_is_nobody_elses_way_into_a_later_lease(doors: Doors) -> None:
    free = [9, 8]
    write = doors.store.write

    def overtaken(command: bytes, key: bytes | None, timeout: float) -> object:
        opened = OpenSession(60_000, 5, 100, free.pop(0), b"writer")
        write(encode_command(opened), None, 1)
        return write(command, key, timeout)

    doors.judged._write = overtaken  # type: ignore[assignment]
    doors.judge.authorize(b"other", "")
    kept = doors.judged.write(encode_command(KeepAlive(9)), None, 1)
    assert isinstance(kept, SessionResult)
    assert kept.ttl_ms == 0
    put = pb.PutRequest(key=b"own/k", lease=8)
    assert doors.call("other", "put", put) is Code.NOT_FOUND
    assert not free


@pytest.mark.parametrize("name", ["put", "lease_revoke", "keepalive"])
@pytest.mark.parametrize("now", ["writer", "other"])
def test_a_node_that_is_behind_takes_no_lease_for_a_later_one_of_that_number(
    doors: Doors, name: str, now: str
) -> None:
    doors.grant_lease("writer", 9)
    old, look = doors.store.machine.session(9), doors.store.session
    for command in (CloseSession(9), OpenSession(60_000, 5, 100, 9, now.encode())):
        doors.store.write(encode_command(command), None, 1)
    doors.store.session = lambda _number: old  # type: ignore[method-assign, assignment]

    def caught_up(_key: bytes) -> None:
        doors.store.session = look  # type: ignore[method-assign]

    doors.store.before = caught_up
    if name == "keepalive":
        assert doors.renew("writer", 9) == (60 if now == "writer" else 0)
    else:
        answer = doors.call("writer", name, CALLS[name](9))
        if now == "other":
            assert answer is Code.PERMISSION_DENIED
        else:
            assert not isinstance(answer, Code)


@pytest.mark.parametrize("how", ["lines", "a transaction"])
def test_a_request_asks_the_leader_once_about_all_sessions_that_it_names(
    doors: Doors, how: str
) -> None:
    """Catching up for each line would make an import thousands of times slower."""
    sessions = [doors.open("writer") for _ in range(3)]
    for session in sessions:
        doors.ask("admin", "DELETE", f"/sessions/{session}")
    puts = [(f"own/{number}", sessions[number % 3]) for number in range(60)]
    doors.store.asked.clear()
    if how == "lines":
        lines = [json.dumps({"key": key, "value": "x", "session": each}) for key, each in puts]
        answer = doors.ask("writer", "POST", "/kv", "\n".join(lines), **LINES)
    else:
        operations = [{"put": key, "value": "x", "session": each} for key, each in puts]
        answer = doors.ask("writer", "POST", "/txn", json.dumps({"then": operations}))
    assert answer.json["code"] == "key_session_expired"
    assert [asked[0] for asked in doors.store.asked].count("read") == 1


# ----------------------------------------------------------------- idempotency keys

BY_KEY: dict[str, Callable[[Doors, str | None, str], Response]] = {
    "a write": lambda d, user, value: d.ask(
        user, "PUT", "/kv/own/k", value, Idempotency_Key="order-7"
    ),
    "one of a key that ends": lambda d, user, value: d.ask(
        user, "PUT", "/kv/own/k?ttl=9s", value, Idempotency_Key="order-7", If_Match="*"
    ),
    "a transaction": lambda d, user, value: d.ask(
        user,
        "POST",
        "/txn",
        json.dumps({"then": [{"put": "own/k", "value": value}]}),
        Idempotency_Key="order-7",
    ),
}


def is_replay(answer: Response) -> bool:
    """Return whether this is the stored response to an earlier attempt."""
    return answer.headers.get("x-replayed") == "true"


@pytest.mark.parametrize("how", BY_KEY)
def test_an_idempotency_key_is_its_users_alone(doors: Doors, how: str) -> None:
    ask = BY_KEY[how]
    doors.ask("writer", "PUT", "/kv/own/k", "0")
    for user, value in (("writer", "1"), ("other", "1"), ("admin", "2")):
        answer = ask(doors, user, value)
        assert (answer.status_code, is_replay(answer)) == (200, False), user
        assert is_replay(ask(doors, user, value))
        assert ask(doors, user, "3").status_code == 422
    assert doors.store.values[b"own/k"].version == 4


@pytest.mark.parametrize("how", BY_KEY)
@pytest.mark.parametrize("becomes_secure", [True, False])
def test_a_retry_that_is_under_way_when_rights_begin_to_bind_is_known(
    how: str, *, becomes_secure: bool
) -> None:
    doors = Doors(Policy(is_permissive=becomes_secure))
    doors.ask("writer", "PUT", "/kv/own/k", "0")
    assert not is_replay(BY_KEY[how](doors, "writer", "1"))
    doors.judge.access.policy = Policy(is_permissive=not becomes_secure)
    assert is_replay(BY_KEY[how](doors, "writer", "1"))
    assert doors.store.values[b"own/k"].version == 2


def test_a_retry_may_bring_a_token_that_its_first_try_did_not() -> None:
    doors = Doors(Policy(is_permissive=True))
    assert BY_KEY["a write"](doors, None, "1").status_code == 200
    doors.judge.access.policy = Policy()
    assert is_replay(BY_KEY["a write"](doors, "writer", "1"))
    assert not is_replay(BY_KEY["a write"](doors, "other", "2"))

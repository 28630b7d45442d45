"""etcd's Cluster service and MoveLeader, on top of anchor's own membership changes.

etcd configures a member first and starts it afterwards. anchor uses an address only after the right
node has responded there, so that a typing error cannot cost the quorum. MemberAdd therefore needs a
running node, and the address of a MemberUpdate is used once the member has restarted there.
"""

from __future__ import annotations

import re
from contextlib import contextmanager
from typing import TYPE_CHECKING

from anchor.conventions.numeric_id import numeric_id
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.error_mapping import to_etcd_error
from anchor.etcd.errors import Code, EtcdError, server_error
from anchor.node.consistency import Consistency
from anchor.replica.errors import (
    NOT_A_MEMBER,
    NOT_A_VOTER,
    QUORUM_WOULD_BE_LOST,
    UNREACHABLE,
    MembershipError,
    NodeError,
    RequestTimeout,
)
from anchor.system.listening import is_loopback

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from anchor.documents.members import Member
    from anchor.etcd.context import ServiceContext

_PEER_URL = re.compile(r"https?://((?:[A-Za-z0-9._-]{1,253}|\[[0-9A-Fa-f:.]{2,64}\]):([0-9]{1,5}))")
_NOT_FOUND = Code.NOT_FOUND, "member not found"
_BAD_TRANSFEREE = Code.FAILED_PRECONDITION, "bad leader transferee"
_NOT_IN_SYNC = (
    Code.FAILED_PRECONDITION,
    "can only promote a learner member which is in sync with leader",
)
_STATUS_BY_CODE = {
    NOT_A_MEMBER: _NOT_FOUND,
    NOT_A_VOTER: _BAD_TRANSFEREE,
    QUORUM_WOULD_BE_LOST: (Code.UNAVAILABLE, "unhealthy cluster"),
}


class MemberService:
    """Lists and changes the members. ``scheme`` is used in their URLs."""

    def __init__(self, context: ServiceContext, scheme: str) -> None:
        self._context = context
        self._store = context.store
        self._timeout_seconds = context.timeout_seconds
        self._scheme = scheme

    def member_list(self, request: pb.MemberListRequest) -> pb.MemberListResponse:
        """Return the members and their URLs."""
        with _etcd_errors():
            members = self._latest_members() if request.linearizable else self._members()
        return pb.MemberListResponse(header=self._header(), members=self._messages(members))

    def member_add(self, request: pb.MemberAddRequest) -> pb.MemberAddResponse:
        """Add the node that runs at the peer URL. A voter is a learner until it has caught up."""
        address = _peer_address(request.peerURLs)
        with _etcd_errors():
            members = self._latest_members()
            _check_unused(address, members)
            try:
                name = self._store.admin.membership.add_node_at(
                    address, voter=not request.isLearner, timeout_seconds=self._timeout_seconds
                )
            except MembershipError as error:
                if error.code != UNREACHABLE:
                    raise
                command = _join_command(
                    address, members, self._scheme, is_learner=request.isLearner
                )
                text = f"{error}; start the new node, which joins automatically: {command}"
                raise EtcdError(Code.FAILED_PRECONDITION, text) from None
            messages = self._messages(self._latest_members())
        added = next((each for each in messages if each.name == name), None)
        return pb.MemberAddResponse(header=self._header(), member=added, members=messages)

    def member_remove(self, request: pb.MemberRemoveRequest) -> pb.MemberRemoveResponse:
        """Remove a member, which may be this node or the leader, or the vacancy that one left."""
        with _etcd_errors():
            names = [each["id"] for each in self._latest_members()]
            name = _find(request.ID, names + self._store.admin.membership.members()["vacancies"])
            self._store.admin.membership.remove_member(name, self._timeout_seconds)
            members = (
                self._members() if name == self._store.state.member_id else self._latest_members()
            )
        remaining = [each for each in members if each["id"] != name]
        return pb.MemberRemoveResponse(header=self._header(), members=self._messages(remaining))

    def member_update(self, request: pb.MemberUpdateRequest) -> pb.MemberUpdateResponse:
        """Record the peer URL at which a member is going to be restarted."""
        address = _peer_address(request.peerURLs)
        with _etcd_errors():
            members = self._latest_members()
            name = _find(request.ID, [each["id"] for each in members])
            _check_unused(address, [each for each in members if each["id"] != name])
            self._store.admin.membership.plan_move(name, address, self._timeout_seconds)
            members = self._latest_members()
        return pb.MemberUpdateResponse(header=self._header(), members=self._messages(members))

    def member_promote(self, request: pb.MemberPromoteRequest) -> pb.MemberPromoteResponse:
        """Make a learner a voter."""
        with _etcd_errors():
            by_name = {each["id"]: each for each in self._latest_members()}
            member = by_name[_find(request.ID, by_name)]
            if member["voter"]:
                raise server_error(Code.FAILED_PRECONDITION, "can only promote a learner member")
            if not member["connected"]:
                raise server_error(*_NOT_IN_SYNC)
            try:
                self._store.admin.membership.promote(member["id"], self._timeout_seconds)
            except RequestTimeout:
                raise server_error(*_NOT_IN_SYNC) from None
        members = self._messages(self._members())
        return pb.MemberPromoteResponse(header=self._header(), members=members)

    def move_leader(self, request: pb.MoveLeaderRequest) -> pb.MoveLeaderResponse:
        """Transfer leadership to a voter. As in etcd, only the leader accepts this call."""
        if self._store.state.leader_id != self._store.state.member_id:
            raise server_error(Code.FAILED_PRECONDITION, "not leader")
        name = _find(request.targetID, [each["id"] for each in self._members()], _BAD_TRANSFEREE)
        with _etcd_errors():
            self._store.admin.membership.transfer_leadership(name, self._timeout_seconds)
        return pb.MoveLeaderResponse(header=self._header())

    def _members(self) -> list[Member]:
        return self._store.admin.membership.members()["members"]

    def _latest_members(self) -> list[Member]:
        self._store.read(b"", Consistency.LINEARIZABLE, self._timeout_seconds)
        return self._members()

    def _header(self) -> pb.ResponseHeader:
        header = self._context.header()
        header.ClearField("revision")
        return header

    def _messages(self, members: Sequence[Member]) -> list[pb.Member]:
        scheme = self._scheme
        return [
            pb.Member(
                ID=numeric_id(each["id"]),
                name=each["id"],
                peerURLs=[f"{scheme}://{each.get('next_address', each['address'])}"],
                clientURLs=[f"{scheme}://{each['http_address']}"] if each["http_address"] else [],
                isLearner=not each["voter"],
            )
            for each in members
        ]


@contextmanager
def _etcd_errors() -> Iterator[None]:
    """Convert node errors. A rejection that etcd has no text for keeps anchor's explanation."""
    try:
        yield
    except MembershipError as error:
        if error.code in _STATUS_BY_CODE:
            raise server_error(*_STATUS_BY_CODE[error.code]) from None
        code = Code.UNAVAILABLE if error.retryable else Code.FAILED_PRECONDITION
        raise EtcdError(code, str(error)) from None
    except NodeError as error:
        raise to_etcd_error(error) from None


def _find(member_id: int, names: Iterable[str], missing: tuple[Code, str] = _NOT_FOUND) -> str:
    for name in names:
        if numeric_id(name) == member_id:
            return name
    raise server_error(*missing)


def _peer_address(urls: Sequence[str]) -> str:
    """Return the ``host:port`` of the only URL."""
    if len(urls) > 1:
        raise EtcdError(
            Code.INVALID_ARGUMENT,
            f"a member has one peer URL, not {len(urls)}; give the one that all members can reach",
        )
    url = _PEER_URL.fullmatch(urls[0].strip()) if urls else None
    if url is None or not 0 < int(url[2]) < 65536:
        raise server_error(Code.INVALID_ARGUMENT, "given member URLs are invalid")
    return url[1]


def _check_unused(address: str, members: Sequence[Member]) -> None:
    if any(address in {each["address"], each.get("next_address")} for each in members):
        raise server_error(Code.FAILED_PRECONDITION, "Peer URLs already exists")


def _join_command(address: str, members: Sequence[Member], scheme: str, *, is_learner: bool) -> str:
    host, _, port = address.rpartition(":")
    host = host.strip("[]")
    peers = ",".join(each["address"] for each in members)
    command = f"anchor.pyz --id NAME --host {host} --port {port} --peers {peers}"
    if scheme == "https":
        command += " --secure DIR"
    elif not is_loopback(host):
        command += " --insecure"
    return f"{command} --learner" if is_learner else command

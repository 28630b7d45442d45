"""MemberList, Status, Alarm and the Auth methods without auth."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError

if TYPE_CHECKING:
    from anchor.etcd.service import EtcdService
    from anchor.node.node import Node


def test_clients_are_told_where_to_reach_a_member(service: EtcdService, node: Node) -> None:
    answer = service.member_list(pb.MemberListRequest(linearizable=True))
    (member,) = answer.members
    assert (member.name, member.isLearner) == ("n1", False)
    assert member.clientURLs == [f"http://{node.membership.local.http_address}"]
    assert answer.header.member_id == member.ID
    assert not answer.header.revision


def test_a_status_names_the_leader_by_its_number(service: EtcdService) -> None:
    status = service.status(pb.StatusRequest())
    assert status.leader == status.header.member_id != 0
    assert [part.isdigit() for part in status.version.split(".")] == [True] * 3
    assert status.version.startswith("3.5.")
    assert not status.errors


def test_there_are_no_alarms_and_no_users(service: EtcdService) -> None:
    """After this error, clients with a user name continue without a token."""
    assert not service.alarm(pb.AlarmRequest()).alarms
    assert not service.auth_status(pb.AuthStatusRequest()).enabled
    with pytest.raises(EtcdError) as refused:
        service.authenticate(pb.AuthenticateRequest(name="root"))
    assert refused.value.code is Code.FAILED_PRECONDITION
    assert refused.value.text == "etcdserver: authentication is not enabled"

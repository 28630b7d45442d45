"""MemberList, Status, Alarm and the Auth methods without auth."""

from __future__ import annotations

from dataclasses import replace

import pytest

from anchor.conventions.numeric_id import numeric_id
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.service import EtcdService
from anchor.etcd.services import cluster
from anchor.node.node import Node
from tests.support.api.users import plain_service
from tests.support.waiting import run_until


def test_member_list_has_full_client_urls(service: EtcdService, node: Node) -> None:
    response = service.member_list(pb.MemberListRequest(linearizable=True))
    (member,) = response.members
    assert (member.name, member.isLearner) == ("n1", False)
    assert member.clientURLs == [f"http://{node.membership.local.http_address}"]
    assert response.header.member_id == member.ID
    assert not response.header.revision


def test_status_has_the_leader_id_and_a_parsable_version(service: EtcdService) -> None:
    status = service.status(pb.StatusRequest())
    assert status.leader == status.header.member_id != 0
    assert [part.isdigit() for part in status.version.split(".")] == [True] * 3
    assert status.version == "3.6.5"
    assert not status.errors


def test_alarms_are_empty_and_auth_is_disabled(service: EtcdService) -> None:
    """After this error, clients with a user name continue without a token."""
    assert not service.alarm(pb.AlarmRequest()).alarms
    assert not service.auth_status(pb.AuthStatusRequest()).enabled
    with pytest.raises(EtcdError) as raised:
        service.authenticate(pb.AuthenticateRequest(name="root"))
    assert raised.value.code is Code.FAILED_PRECONDITION
    assert raised.value.text == "etcdserver: authentication is not enabled"


def test_disarming_fails_while_the_node_is_out_of_space(node, monkeypatch):
    monkeypatch.setattr(cluster, "DISARM_SECONDS", 0)
    monkeypatch.setattr(node.store.admin, "members_out_of_space", lambda: ["n1"])
    service = plain_service(node.store)
    (alarm,) = service.alarm(pb.AlarmRequest()).alarms
    disarm = pb.AlarmRequest(action="DEACTIVATE", memberID=alarm.memberID, alarm="NOSPACE")
    with pytest.raises(EtcdError, match=f"member {alarm.memberID:x} is still out of space"):
        service.alarm(disarm)
    states = iter([["n1"], []])
    monkeypatch.setattr(node.store.admin, "members_out_of_space", lambda: next(states))
    assert list(plain_service(node.store).alarm(disarm).alarms) == [alarm]


def test_status_has_the_fields_of_etcd_3_6_and_never_a_size_of_0(node, service, monkeypatch):
    monkeypatch.setattr(node.space, "used_bytes", 0)
    monkeypatch.setattr(node.space, "quota_bytes", 1 << 30)
    status = service.status(pb.StatusRequest())
    assert 0 < status.dbSizeInUse <= status.dbSize
    assert (status.storageVersion, status.dbSizeQuota) == ("3.6.0", 1 << 30)
    assert status.HasField("downgradeInfo")


def test_planned_move_is_listed_until_the_current_url_cancels_it(service, node):
    (member,) = service.member_list(pb.MemberListRequest()).members
    for urls in (["http://[::1]:2380"], member.peerURLs):
        (updated,) = service.member_update(
            pb.MemberUpdateRequest(ID=member.ID, peerURLs=urls)
        ).members
        assert updated.peerURLs == urls
        assert node.membership.members()["members"][0]["address"] == node.membership.local.address
    assert "next_address" not in node.membership.members()["members"][0]


@pytest.mark.parametrize(
    ("urls", "text"),
    [
        (["http://a:1", "http://b:1"], "one peer URL, not 2"),
        (["http://a:65536"], "given member URLs are invalid"),
        (["http://a\n:1"], "given member URLs are invalid"),
    ],
)
def test_unusable_peer_urls_are_rejected(service, urls, text):
    with pytest.raises(EtcdError, match=text) as raised:
        service.member_update(pb.MemberUpdateRequest(peerURLs=urls))
    assert raised.value.code is Code.INVALID_ARGUMENT


def test_last_voter_is_not_removed(service):
    (member,) = service.member_list(pb.MemberListRequest()).members
    with pytest.raises(EtcdError, match="cannot remove n1: it is the last voter"):
        service.member_remove(pb.MemberRemoveRequest(ID=member.ID))


def test_removing_a_vacant_member_ends_its_vacancy(service, node):
    service.member_list(pb.MemberListRequest(linearizable=True))
    node.raft.propose_configuration(replace(node.raft.configuration, vacancies=("n2",)))
    node.loop.wake()
    run_until(lambda: node.raft.committed_configuration.vacancies)
    request = pb.MemberRemoveRequest(ID=numeric_id("n2"))
    assert [each.name for each in service.member_remove(request).members] == ["n1"]
    assert node.raft.committed_configuration.vacancies == ()
    with pytest.raises(EtcdError, match="member not found"):
        service.member_remove(request)

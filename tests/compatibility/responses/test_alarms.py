"""Activated alarms have the same effects as in etcd."""

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import EtcdError
from tests.support.etcd.servers import running_anchor, running_etcd

pytestmark = pytest.mark.system

REQUESTS = (
    pb.PutRequest(key=b"k"),
    pb.RangeRequest(key=b"k"),
    pb.TxnRequest(success=[{"request_put": {"key": b"k"}}]),
    pb.LeaseGrantRequest(TTL=60),
    pb.DeleteRangeRequest(key=b"k"),
)


def outcome(server, request):
    try:
        response = server.call(request)
    except EtcdError as error:
        return error.code, error.text
    return [(each.memberID, each.alarm) for each in getattr(response, "alarms", ())]


def transcript(operator, client, alarm):
    """Change the alarm through one member, and observe it through another."""
    outcomes = []
    for action in (pb.AlarmRequest.ACTIVATE, pb.AlarmRequest.DEACTIVATE):
        outcomes += [outcome(operator, pb.AlarmRequest(action=action, memberID=7, alarm=alarm))]
        outcomes += [outcome(client, request) for request in (pb.AlarmRequest(), *REQUESTS)]
        outcomes += [list(client.call(pb.StatusRequest()).errors)]
    return outcomes


def test_an_alarm_stops_the_same_requests_on_all_members_until_it_is_disarmed(tmp_path):
    with running_etcd(tmp_path / "etcd") as etcd, running_anchor(tmp_path / "anchor", 3) as members:
        for alarm in (pb.NOSPACE, pb.CORRUPT, pb.NONE):
            assert transcript(*members[:2], alarm) == transcript(etcd, etcd, alarm)

"""Member calls, alarms and health checks match etcd's, and the manual lists what is missing."""

from __future__ import annotations

import json
import re
from contextlib import closing, suppress
from http.client import HTTPConnection

import grpc
import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.election_pb2 import LeaderRequest
from anchor.etcd.errors import EtcdError
from anchor.etcd.health_pb2 import HealthCheckRequest, HealthCheckResponse
from anchor.etcd.lock_pb2 import LockRequest
from tests.support.cluster.processes import ROOT
from tests.support.etcd.servers import running_anchor, running_etcd
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

MANUAL = (ROOT / "anchor/manual/etcd.md").read_text()
UNSUPPORTED = MANUAL.partition("\n## Unsupported features\n")[2].partition("\n## ")[0]
JSON_PATHS = {
    "": "watch",
    "kv/": "range put deleterange txn compaction lease/revoke lease/timetolive lease/leases",
    "lease/": "grant revoke keepalive timetolive leases",
    "cluster/member/": "add remove update list promote",
    "maintenance/": "alarm status defragment hash snapshot transfer-leadership downgrade",
    "auth/": "enable disable status authenticate",
    "auth/user/": "add get list delete changepw grant revoke",
    "auth/role/": "add get list delete grant revoke",
    "lock/": "lock unlock",
    "election/": "campaign proclaim leader observe resign",
}


@pytest.fixture(scope="module")
def both(tmp_path_factory):
    directory = tmp_path_factory.mktemp("both")
    with (
        running_etcd(directory / "etcd") as etcd,
        running_anchor(directory / "anchor") as (anchor,),
    ):
        for stubs in (etcd, anchor):
            stubs.call(pb.PutRequest(key=b"k"))
            eventually("it is ready", lambda stubs=stubs: http(stubs, "GET", "/readyz")[0] == 200)
        yield etcd, anchor


def http(stubs, method, target, body=None):
    with closing(HTTPConnection(stubs.address, timeout=60)) as connection:
        connection.request(method, target, body)
        response = connection.getresponse()
        return response.status, response.read().decode()


def outcomes(stubs):
    """Return the results of member and alarm calls, without what identifies the server."""
    (member,) = stubs.call(pb.MemberListRequest()).members
    results = []
    for request in (
        pb.MemberAddRequest(),
        pb.MemberAddRequest(peerURLs=["127.0.0.1:1"]),
        pb.MemberAddRequest(peerURLs=["http://127.0.0.1"]),
        pb.MemberAddRequest(peerURLs=["http://127.0.0.1:1/path"]),
        pb.MemberAddRequest(peerURLs=member.peerURLs, isLearner=True),
        pb.MemberRemoveRequest(ID=1),
        pb.MemberUpdateRequest(ID=1, peerURLs=["http://127.0.0.1:1"]),
        pb.MemberUpdateRequest(ID=member.ID, peerURLs=member.peerURLs),
        pb.MemberPromoteRequest(ID=1),
        pb.MemberPromoteRequest(ID=member.ID),
        pb.MoveLeaderRequest(targetID=1),
        pb.MoveLeaderRequest(targetID=member.ID),
        pb.AlarmRequest(),
        pb.AlarmRequest(action="DEACTIVATE", memberID=member.ID, alarm="NOSPACE"),
    ):
        # etcd responds to a membership change before its Raft loop counts it as applied, and until
        # then drops the next one silently. Listing the alarms takes a later round of that loop.
        stubs.call(pb.AlarmRequest())
        try:
            response = stubs.call(request)
        except EtcdError as error:
            results.append((type(request), error.code, error.text))
            continue
        if isinstance(response, pb.MemberUpdateResponse):
            assert (list(response.members), response.header.revision) == ([member], 0)
            response.ClearField("members")
        response.ClearField("header")
        results.append((type(request), response))
    return results


def test_member_and_alarm_calls_have_etcds_outcomes(both):
    theirs, ours = map(outcomes, both)
    assert ours == theirs


def test_json_errors_and_http_probes_match(both):
    for path in ("cluster/member/remove", "cluster/member/add", "maintenance/transfer-leadership"):
        theirs, ours = (http(stubs, "POST", f"/v3/{path}", "{}") for stubs in both)
        assert json.loads(ours[1])["message"] == json.loads(theirs[1])["message"]
    for query in ("", "?serializable=true", "?exclude=NOSPACE&exclude=", "?serializable=what"):
        theirs, ours = (http(stubs, "GET", f"/health{query}") for stubs in both)
        assert ours == theirs
    checks = ("data_corruption", "serializable_read", "linearizable_read", "nothing")
    targets = ["/livez", "/livez/serializable_read", "/readyz?exclude=nothing&verbose"]
    for target in (*targets, *(f"/readyz/{check}" for check in checks)):
        theirs, ours = (http(stubs, "GET", target)[0] for stubs in both)
        assert (target, ours) == (target, theirs)


def grpc_health(stubs, service):
    codec = HealthCheckRequest.SerializeToString, HealthCheckResponse.FromString
    request = HealthCheckRequest(service=service)
    with grpc.insecure_channel(stubs.address) as channel:
        watch = channel.unary_stream("/grpc.health.v1.Health/Watch", *codec)
        first = next(watch(request, timeout=60))
        try:
            return first, channel.unary_unary("/grpc.health.v1.Health/Check", *codec)(request, 60)
        except grpc.RpcError as error:
            return first, error.code(), error.details()


@pytest.mark.parametrize("service", ["", "etcdserverpb.KV"])
def test_grpc_health_matches(both, service):
    theirs, ours = (grpc_health(stubs, service) for stubs in both)
    assert ours == theirs


def test_every_grpc_method_of_etcd_is_served_or_listed_as_unsupported(both):
    """The metrics of etcd name all its methods, except those for locks and elections."""
    etcd, anchor = both
    pattern = r'grpc_server_started_total\{grpc_method="(\w+)",grpc_service="([\w.]+)"'
    methods = set(re.findall(pattern, http(etcd, "GET", "/metrics")[1]))
    assert len(methods) == 43
    methods |= {(name, "v3lockpb.Lock") for name in JSON_PATHS["lock/"].title().split()}
    methods |= {(name, "v3electionpb.Election") for name in JSON_PATHS["election/"].title().split()}
    anchor.call(pb.PutRequest(key=b"office/1"))
    # With an empty request these calls would wait: Lock for the key that Campaign has written.
    requests = {
        "etcdserverpb.Watch/Watch": pb.WatchRequest(create_request={}).SerializeToString(),
        "v3electionpb.Election/Observe": LeaderRequest(name=b"office").SerializeToString(),
        "v3lockpb.Lock/Lock": LockRequest(name=b"door").SerializeToString(),
    }
    missing = set()
    with grpc.insecure_channel(anchor.address) as channel:
        for name, service in sorted(methods):
            call = channel.unary_stream(f"/{service}/{name}")
            stream = call(requests.get(f"{service}/{name}", b""), timeout=60)
            with suppress(grpc.RpcError):
                next(stream, None)
            stream.cancel()
            assert stream.code() is not grpc.StatusCode.DEADLINE_EXCEEDED, name
            if stream.code() is grpc.StatusCode.UNIMPLEMENTED:
                assert "anchor.pyz help etcd" in stream.details()
                missing.add(name)
    assert missing == set(re.findall(r"`(\w+)`", UNSUPPORTED)) & {name for name, _ in methods}


def test_every_json_path_of_etcd_is_served_or_listed_as_unsupported(both):
    listed = tuple(re.findall(r"`(/v3/[\w/]+)…?`", UNSUPPORTED))
    for prefix, names in JSON_PATHS.items():
        for path in (f"/v3/{prefix}{name}" for name in names.split()):
            assert http(both[0], "GET", path)[0] != 404, path
            ours, _ = http(both[1], "POST", path, "[")  # invalid, so that nothing is executed
            assert (path, ours) == (path, 501 if path.startswith(listed) else 400)
    for method in ("GET", "PUT", "POST", "DELETE"):
        assert http(both[1], method, "/v2/keys/k")[0] == 501

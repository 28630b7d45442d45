"""``GET /cluster``: the verdict for given statuses, and a real cluster whose members fail."""

from __future__ import annotations

import json

import pytest

from anchor.diagnostics.cluster import describe_cluster
from anchor.node.inspection import Report
from tests.support.cluster.secure import running_secure_cluster
from tests.support.diagnostics.doctor_reports import witness_field
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually


def view(voters="abc", outgoing="", learners="", *, leader="a", cut_off="", lag=0, **members):
    """Describe a cluster. A member's keyword is its error, or the fields that differ."""
    ids = sorted({*voters, *outgoing, *learners})
    local = {"node_id": "b", "cluster_id": "id", "term": 2}
    local |= {"voters": [*voters], "voters_outgoing": [*outgoing]}
    local["members"] = [
        {"id": i, "address": "", "http_address": "", "voter": i not in learners}
        | {"role": "leader" if i == leader else "follower"}
        for i in ids
    ]
    reports = []
    for member in local["members"]:
        others = [i for i in ids if i != member["id"]]
        status = {
            "node_id": member["id"],
            "role": member["role"],
            "term": 2,
            "leader_id": leader,
            "disk": {},
            "peers": [{"id": i, "connected": i not in cut_off, "match_index": 1} for i in others],
            "replication_lag": dict.fromkeys(others, 0) | {"c": lag},
        }
        given = members.get(member["id"], {})
        is_error = isinstance(given, str)
        reports.append(Report(member["id"], *((None, given) if is_error else (status | given,))))
    return describe_cluster(local, reports)


HEALTHY = "healthy", 1, "All 3 members are up and a leads; 1 voter may fail."
NO_LEADER = "There is no leader: {} of 3 voters are up, and writes wait for an election."
C_DOWN = {"c": "unreachable", "cut_off": "c"}
B_DOWN = {"b": "unreachable", "cut_off": "b"}


def pair(voters="ab", **fields):
    """Return the keywords for voters that all see the same witness."""
    return {"voters": voters, **{i: {"witness": witness_field(**fields)} for i in voters}}


def alone(**fields):
    return pair(**fields) | {"leader": None, "a": "unreachable"}


VERDICTS = [
    ({}, *HEALTHY),
    ({"a": "unsupported", "c": "failed"}, *HEALTHY),
    ({"c": "unreachable"}, *HEALTHY),  # only from this node
    ({"voters": "a"}, "healthy", 0, "a is up and is the only member."),
    ({"voters": "ab"}, "healthy", 0, "All 2 members are up and a leads; no voter may fail."),
    ({"voters": ""}, "no_cluster", 0, "This node is not in a cluster yet."),
    (C_DOWN, "degraded", 0, "a leads, but c is down; no more voters may fail."),
    ({"voters": "abd", "learners": "c", **C_DOWN}, "degraded", 1, "c is down; 1 more voter may"),
    ({"voters": "abd", "outgoing": "abc", **C_DOWN}, "degraded", 0, "c is down"),
    ({"cut_off": "c"}, "degraded", 0, "c is cut off from the leader"),
    ({"c": {"role": "joining"}}, "degraded", 0, "c is joining"),
    (
        {"lag": 1001, "b": {"disk": {"full": True}}},
        *("degraded", 1, "b is out of disk space and c is catching up"),
    ),
    ({"a": "unreachable"}, "no_leader", 0, NO_LEADER.format(2)),
    ({"a": {"leader_id": None}}, "no_leader", 1, NO_LEADER.format(3)),
    ({"c": {"term": 3, "leader_id": None}}, "no_leader", 1, NO_LEADER.format(3)),
    ({"a": "unreachable", **C_DOWN}, "no_quorum", 0, "1 of 3 voters is up, and writes need 2."),
    (pair(), "healthy", 1, "All 2 members and the witness are up and a leads; 1 voter may fail."),
    (pair("abcd"), "healthy", 2, "2 voters may fail"),
    (pair("abcd") | C_DOWN, "degraded", 1, "c is down; 1 more voter may fail"),
    (pair("abc", votes=False, state="missing"), *HEALTHY),
    (pair(holders=["a"]) | B_DOWN, "degraded", 0, "b is down and new writes are only on the disk"),
    (pair(holders=["a"], state="unreachable") | B_DOWN, "degraded", 0, "a leads, but b is down"),
    (pair(holders=["a"]), "degraded", 0, "but new writes are only on the disk of a; no voter"),
    (pair() | {"b": pair(holders=["a"])["b"]}, "healthy", 1, ""),  # b read the record earlier
    (pair() | {"b": pair(state="damaged")["b"]}, "degraded", 0, "the witness record is damaged"),
    (pair(state="pending", votes=False), "degraded", 0, "the witness has not been added yet"),
    (alone(), "no_leader", 0, "1 of 2 voters is up, and writes wait for an election"),
    (alone(state="unreachable"), "no_quorum", 0, "need 2 because the witness is unreachable"),
    (alone(holders=["a"], waiting_for=["a"]), "no_quorum", 0, "the cluster waits for a, which"),
]


@pytest.mark.parametrize(("situation", "health", "fault_tolerance", "summary"), VERDICTS)
def test_the_verdict_follows_from_the_statuses(situation, health, fault_tolerance, summary):
    found = view(**situation)
    assert (found["health"], found["fault_tolerance"]) == (health, fault_tolerance)
    assert summary in found["summary"]


@pytest.mark.system
def test_one_node_reports_all_members_over_tls_while_they_fail(tmp_path):
    certificates = create_pki(tmp_path / "pki", "node1", "node2", "node3")
    with running_secure_cluster(certificates, 3) as cluster:
        first = cluster.leader()
        observer, third = (node for node in cluster.nodes if node is not first)

        def wait_for(health, *missing):
            def poll():
                status, _, body = observer.request("GET", "/cluster")
                found = json.loads(body)
                absent = {each["id"] for each in found.get("missing", ())}
                expected = 200, health, {node.node_id for node in missing}
                return found if (status, found.get("health"), absent) == expected else None

            return eventually(f"the cluster is {health}", poll)

        for node, member in zip(cluster.nodes, wait_for("healthy")["members"], strict=True):
            assert member["status"]["node_id"] == member["id"] == node.node_id
            assert member["status"].keys() == node.status().keys()
        first.pause()
        members = {each["id"]: each for each in wait_for("degraded", first)["members"]}
        assert members[first.node_id]["status"] is None
        first.resume()
        assert wait_for("healthy")["fault_tolerance"] == 1
        first.kill()
        third.kill()
        found = wait_for("no_quorum", first, third)
        assert [each["error"] for each in found["missing"]] == ["unreachable"] * 2
        assert (found["voters_up"], found["quorum"]) == (1, 2)

"""Peer authentication, and the rate limit on logging rejections."""

from __future__ import annotations

import logging

import pytest

from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.http2.grpc_framing import Status
from anchor.raft.configuration import Member
from anchor.transport.codec import Header
from anchor.transport.options import LocalMember
from anchor.transport.peer_auth import (
    Claim,
    PeerAuthenticator,
    Rejection,
    RejectionLog,
)

LOCAL_INCARNATION = 11
PEER_INCARNATION = 22
VALID = {
    "protocol_version": 1,
    "cluster_id": "c",
    "sender": "a",
    "recipient": "b",
    "sender_incarnation": PEER_INCARNATION,
    "recipient_incarnation": LOCAL_INCARNATION,
}


def make_header(**changes: object) -> Header:
    """Return the valid header of a message from a to b, with these fields changed."""
    return Header(**VALID | changes)


def make_authenticator(
    *, cluster_id: str = "c", members: tuple[Member, ...] | None = None
) -> PeerAuthenticator:
    """Return the authenticator of member b, which knows member a."""
    result = PeerAuthenticator(LocalMember("b", LOCAL_INCARNATION, cluster_id))
    known = (Member("a", "h:1", "", PEER_INCARNATION), Member("b", "h:2", "", LOCAL_INCARNATION))
    result.set_members(known if members is None else members)
    return result


def test_member_with_matching_header_is_accepted() -> None:
    """A known sender may omit the recipient's incarnation."""
    make_authenticator().check(make_header(), None)
    make_authenticator().check(make_header(recipient_incarnation=0), None)


@pytest.mark.parametrize(
    ("reason", "header"),
    [
        ("protocol_version", make_header(protocol_version=NEWEST_PROTOCOL + 1)),
        ("protocol_version", make_header(protocol_version=0)),
        ("cluster", make_header(cluster_id="d")),
        ("cluster", make_header(cluster_id="")),
        ("recipient", make_header(recipient="z")),
        ("recipient", make_header(recipient="")),
        ("recipient_incarnation", make_header(recipient_incarnation=12)),
        ("sender", make_header(sender="z", recipient_incarnation=0)),
        ("sender", make_header(sender="")),
        ("sender", make_header(sender="b")),
        ("sender_incarnation", make_header(sender_incarnation=23)),
        ("sender_incarnation", make_header(sender_incarnation=0)),
    ],
)
def test_header_with_one_wrong_field_is_rejected(reason: str, header: Header) -> None:
    with pytest.raises(Rejection) as rejected:
        make_authenticator().check(header, None)
    assert rejected.value.reason == reason


def test_leader_with_new_incarnation_is_accepted_if_it_knows_ours() -> None:
    """This node can learn of the replacement only from that leader."""
    other = make_header(sender_incarnation=23)
    make_authenticator().check(other, None, is_leader=True)
    with pytest.raises(Rejection, match="recreated"):
        make_authenticator().check(other, None)
    with pytest.raises(Rejection, match="recreated"):
        make_authenticator().check(
            make_header(sender_incarnation=23, recipient_incarnation=0), None, is_leader=True
        )


def test_unknown_sender_is_accepted_if_it_knows_our_incarnation() -> None:
    """This node's configuration may be outdated, or empty while it joins."""
    make_authenticator().check(make_header(sender="newcomer"), None)
    make_authenticator(members=()).check(make_header(), None)
    with pytest.raises(Rejection):
        make_authenticator(members=()).check(make_header(recipient_incarnation=0), None)


def test_node_without_cluster_id_rejects_all_messages() -> None:
    with pytest.raises(Rejection) as rejected:
        make_authenticator(cluster_id="").check(make_header(), None)
    assert rejected.value.reason == "no_cluster"


def test_newest_claim_of_another_cluster_is_recorded() -> None:
    """Only messages that name this node as their recipient count."""
    authenticator = PeerAuthenticator(LocalMember("b", LOCAL_INCARNATION, "c"), clock=lambda: 7.0)
    others = [
        make_header(cluster_id="d", recipient="z"),
        make_header(cluster_id=""),
        make_header(recipient_incarnation=12),
    ]
    for header in others:
        with pytest.raises(Rejection):
            authenticator.check(header, None)
        assert authenticator.claim is None
    for sender in ("a", "z"):
        with pytest.raises(Rejection):
            authenticator.check(
                make_header(cluster_id="d", sender=sender, recipient_incarnation=12), None
            )
        assert authenticator.claim == Claim("d", sender, 12, 7.0)
    newcomer = make_authenticator(cluster_id="")
    with pytest.raises(Rejection):
        newcomer.check(make_header(), None)
    assert newcomer.claim is not None
    assert newcomer.claim[:3] == ("c", "a", LOCAL_INCARNATION)


def test_protocol_check_allows_non_members_unless_they_name_another_cluster() -> None:
    """A joining node does not know the cluster ID yet."""
    make_authenticator().check_protocol(make_header(cluster_id="", sender="z"), None)
    make_authenticator(cluster_id="").check_protocol(make_header(), None)
    with pytest.raises(Rejection):
        make_authenticator().check_protocol(make_header(cluster_id="d"), None)


def test_generation_increases_with_each_change() -> None:
    authenticator = make_authenticator()
    before = authenticator.generation
    authenticator.set_members([])
    authenticator.set_cluster_id("d")
    assert authenticator.generation == before + 2


def test_rejection_is_logged_once_per_caller_and_reason_in_ten_seconds(
    caplog: pytest.LogCaptureFixture,
) -> None:
    now = 100.0
    log = RejectionLog(lambda: now)
    with caplog.at_level(logging.WARNING, "anchor.transport"):
        for _ in range(5):
            log.rejected("z\n", "sender", "not a member")
        log.rejected("z\n", "cluster", "another cluster")
        assert [r.getMessage() for r in caplog.records] == [
            "rejected 'z\\n': not a member",
            "rejected 'z\\n': another cluster",
        ]
        now = 111.0
        log.rejected("z\n", "sender", "not a member")
    last_line = caplog.records[-1].getMessage()
    assert last_line == "rejected 'z\\n': not a member (4 similar messages suppressed)"


def test_rejection_log_tracks_a_bounded_number_of_callers(
    caplog: pytest.LogCaptureFixture,
) -> None:
    log = RejectionLog(lambda: 0.0)
    with caplog.at_level(logging.WARNING, "anchor.transport"):
        for number in range(1000):
            log.rejected(f"z{number}", "sender", "x")
    assert len(log._last) <= 256


def test_joining_node_warns_once_after_five_seconds(
    caplog: pytest.LogCaptureFixture,
) -> None:
    now = 100.0
    log = RejectionLog(lambda: now)
    with caplog.at_level(logging.INFO, "anchor.transport"):
        for _ in range(20):
            log.rejected("ipv4:127.0.0.1", "no_cluster", "not in a cluster yet")
            now += 0.25
        assert not caplog.records
        for _ in range(100):
            log.rejected("ipv4:127.0.0.1", "no_cluster", "not in a cluster yet")
            now += 0.25
        assert [r.getMessage() for r in caplog.records] == [
            "rejected 'ipv4:127.0.0.1' for 5 s: not in a cluster yet"
        ]
        now += 60
        log.rejected("ipv4:127.0.0.1", "no_cluster", "not in a cluster yet")
        assert len(caplog.records) == 1


def test_certificate_must_cover_the_sender() -> None:
    """That holds for every kind of check. A plaintext connection has no certificate."""
    authenticator = make_authenticator()
    names = [name for name in dir(authenticator) if name.startswith("check")]
    assert len(names) >= 4
    for check in (getattr(authenticator, name) for name in names):
        for nodes in (None, frozenset("a"), frozenset("ab"), frozenset("*")):
            check(make_header(), nodes)
        for nodes in (frozenset("b"), frozenset(["a1", "A"])):
            with pytest.raises(Rejection, match="'a'") as rejected:
                check(make_header(), nodes)
            assert rejected.value.status is Status.PERMISSION_DENIED


def test_sender_with_a_wrong_certificate_is_not_recorded() -> None:
    authenticator = make_authenticator()
    with pytest.raises(Rejection) as rejected:
        authenticator.check(make_header(cluster_id="d"), frozenset("z"))
    assert (rejected.value.reason, rejected.value.sender) == ("certificate", "")
    assert authenticator.claim is None

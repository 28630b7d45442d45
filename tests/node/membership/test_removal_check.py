"""A node that was removed while down detects that, and no member wrongly concludes it."""

from __future__ import annotations

import random
from dataclasses import replace
from types import SimpleNamespace

import gevent
import pytest

from anchor.node.dependencies import JoinOptions
from anchor.node.events import Events
from anchor.node.membership.removal_check import (
    ConfigurationReport,
    RemovalCheck,
    parse_report,
    proves_removal,
)
from anchor.raft import Configuration, Member
from anchor.transport import Identification, JoinRequest, Unreachable, codec
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled
from tests.support.waiting import run_until

N3 = Member("n3", "n3:1", incarnation=3)


def config(
    *voters: str, outgoing: tuple[str, ...] = (), learners: tuple[str, ...] = ()
) -> Configuration:
    """Return a configuration in which each member's incarnation is the number in its id."""
    ids = {*voters, *outgoing, *learners}
    return Configuration(
        {i: Member(i, f"{i}:1", incarnation=int(i[1:])) for i in ids},
        frozenset(voters),
        frozenset(outgoing),
        frozenset(learners),
    )


def report(
    member_id: str, configuration: Configuration, index: int, *, committed: bool
) -> ConfigurationReport:
    """Return one node's report of its current configuration."""
    return ConfigurationReport(member_id, int(member_id[1:]), configuration, index, committed)


WITHOUT = config("n1", "n2", "n4")


def test_quorum_of_a_committed_configuration_without_the_node_proves_removal() -> None:
    """One of them must report it as committed."""
    reports = [report("n1", WITHOUT, 9, committed=True), report("n4", WITHOUT, 9, committed=False)]
    assert proves_removal(N3, reports)
    assert not proves_removal(Member("n4", incarnation=4), reports)


@pytest.mark.parametrize(
    "reports",
    [
        [],
        [report("n1", WITHOUT, 9, committed=True)],
        [report("n1", WITHOUT, 9, committed=False), report("n2", WITHOUT, 9, committed=False)],
        [
            report("n1", WITHOUT, 9, committed=True),
            report("n2", config("n2", "n3"), 12, committed=False),
        ],
        [report("n1", WITHOUT, 9, committed=True), report("n2", WITHOUT, 7, committed=True)],
        [report("n1", WITHOUT, 9, committed=True), report("n5", WITHOUT, 9, committed=True)],
        [
            report("n1", WITHOUT, 9, committed=True),
            replace(report("n2", WITHOUT, 9, committed=True), incarnation=7),
        ],
        [report(i, config("n1", "n2", "n3"), 9, committed=True) for i in ("n1", "n2", "n3")],
        [report(i, config("n1", "n2", learners=("n3",)), 9, committed=True) for i in ("n1", "n2")],
        [
            report(i, config("n1", "n4", "n5", outgoing=("n1", "n2", "n6")), 9, committed=True)
            for i in ("n1", "n4")
        ],
    ],
    ids=[
        "no reports", "no quorum", "not committed", "one is newer", "different indexes",
        "from a non-member", "from a wiped member", "it is a voter", "it is a learner",
        "one side of a joint configuration",
    ],
)  # fmt: skip
def test_weaker_evidence_does_not_prove_removal(reports: list[ConfigurationReport]) -> None:
    assert not proves_removal(N3, reports)


def test_same_id_with_another_incarnation_proves_removal() -> None:
    reports = [report(i, config("n1", "n2", "n3"), 9, committed=True) for i in ("n1", "n2")]
    assert proves_removal(replace(N3, incarnation=33), reports)


def random_step(now: Configuration, rng: random.Random) -> list[Configuration]:
    """Return the entries of a random change: one configuration, or a joint one and its exit."""
    ids = [f"n{i}" for i in range(1, 7)]
    voters = set(rng.sample(ids, rng.choice([1, 2, 3, 4])))
    learners = set(rng.sample(ids, 2)) - voters
    target = config(*sorted(voters), learners=tuple(sorted(learners)))
    first = now.next_towards(target)
    return [first, first.leave_joint()] if first.is_joint else [first]


def random_quorum(configuration: Configuration, rng: random.Random) -> set[str]:
    """Return a random quorum."""
    ids = sorted(configuration.voters | configuration.voters_outgoing)
    rng.shuffle(ids)
    quorum: set[str] = set()
    while not configuration.is_quorum(quorum):
        quorum.add(ids.pop())
    return quorum


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(200)))
def test_member_of_the_newest_committed_configuration_never_concludes_removal(
    seed: int,
) -> None:
    """This holds for any history of changes, and any lag that Raft allows."""
    rng = random.Random(seed)
    history = [config("n1", "n2", "n3")]
    while len(history) < 8:
        history += random_step(history[-1], rng)
    newest = rng.randrange(len(history))  # the last committed one; later ones may be reported
    current_index = {f"n{i}": rng.randrange(len(history)) for i in range(1, 7)}
    for index in range(newest + 1):  # each committed entry is in the logs of one of its own quorums
        for member_id in random_quorum(history[index], rng):
            current_index[member_id] = max(current_index[member_id], index)
    reports = [
        report(member_id, history[at], at, committed=at <= newest and rng.random() < 0.8)
        for member_id, at in current_index.items()
        if rng.random() < 0.9
    ]
    for member in history[newest].members.values():
        assert not proves_removal(member, reports), (newest, current_index)


def test_foreign_empty_or_malformed_response_is_not_a_report() -> None:
    identity = Identification("n1", 1, "c", "a", "h", "", 1, 2, WITHOUT.encode(), 9, True)
    assert parse_report(identity, "c") == report("n1", WITHOUT, 9, committed=True)
    assert parse_report(identity, "d") is None
    assert parse_report(replace(identity, configuration=b""), "c") is None
    assert parse_report(replace(identity, configuration=b"{"), "c") is None


def test_identification_and_join_request_round_trip() -> None:
    identity = Identification(
        "n1", 1, "c", "a", "h", "", 1, 2, WITHOUT.encode(), 9, True, ("n1", "n2"),
        last_contacts=(("n2", 0), ("n4", 86_400_000)),
    )  # fmt: skip
    assert codec.decode_identification(codec.encode_identification(identity)) == identity
    header = codec.header("c", "n1", 1, "", 0)
    for request in (
        JoinRequest("n1", "a", "h", 1, voter=False, replace=True),
        JoinRequest("n1", "a", "h", 1, replace_lost=True),
        JoinRequest("n1", "a", "h", 1, rejoin=True),
    ):
        assert codec.decode_join(codec.encode_join(header, request))[1] == request


class Network:
    """The ``Identify`` responses by address."""

    def __init__(self, nodes: dict[str, Identification]) -> None:
        self._nodes = nodes

    def identify(self, address: str, timeout_seconds: float) -> Identification:
        assert timeout_seconds > 0
        if address not in self._nodes:
            raise Unreachable(address)
        return self._nodes[address]


class FakeRaft:
    """The deps of the Raft core that the check uses."""

    def __init__(self, configuration: Configuration) -> None:
        self.configuration = self.committed_configuration = configuration
        self.leader_id: str | None = None
        self.is_removed = False
        self.term = 7
        self.configuration_index = self.last_log_index = 3

    def mark_removed(self) -> None:
        self.is_removed = True


def check_of(raft: FakeRaft, nodes: dict[str, Identification], **join_options) -> RemovalCheck:
    """Return the check of n3, with a very short election timeout."""
    deps = SimpleNamespace(
        raft=raft,
        transport=Network(nodes),
        local_member=N3,
        directory=SimpleNamespace(identity=SimpleNamespace(cluster_id="c")),
        events=Events(),
        peers=(),
        join_options=JoinOptions(**join_options),
        election_timeout_seconds=0.001,
    )
    return RemovalCheck(deps)


def identification(member_id: str, configuration: Configuration) -> Identification:
    """Return the response of a member of this configuration."""
    number = int(member_id[1:])
    return Identification(
        member_id, number, "c", f"{member_id}:1", "", "", 1, 2, configuration.encode(), 9, True
    )


def test_check_follows_reported_members_and_logs_the_removal_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """Of the new configuration, n3 knows only n1, which names n4 and n5."""
    newest = config("n1", "n4", "n5")
    raft = FakeRaft(config("n1", "n2", "n3"))
    nodes = {f"{i}:1": identification(i, newest) for i in ("n1", "n4", "n5")}
    running = gevent.spawn(check_of(raft, nodes).run)
    with gevent.Timeout(5), caplog.at_level("WARNING"):
        run_until(lambda: "now responds with 410" in caplog.text)
    running.kill()
    assert raft.is_removed
    assert caplog.text.count("now responds with 410") == 1


@pytest.mark.parametrize("precedes_start", [True, False])
def test_rejoin_after_the_leader_has_sent_the_removal(caplog, precedes_start):
    raft = FakeRaft(config("n1", "n2", "n3"))
    removed = {f"{i}:1": identification(i, WITHOUT) for i in ("n1", "n2", "n4")}
    nodes = removed if precedes_start else {"n1:1": identification("n1", raft.configuration)}
    check, asked = check_of(raft, nodes, rejoin=True), []
    collect = check._collect_reports

    def collect_and_receive_removal():
        reports = collect()
        nodes.update(removed)
        raft.configuration, raft.leader_id, raft.is_removed = WITHOUT, "n1", True
        raft.configuration_index = raft.last_log_index = 9
        return reports

    check._collect_reports, check._request_rejoin = collect_and_receive_removal, asked.append
    running = gevent.spawn(check.run)
    with gevent.Timeout(60), caplog.at_level("WARNING"):
        run_until(lambda: asked or "now responds with 410" in caplog.text)
    running.kill()
    assert bool(asked) == precedes_start


def test_no_removal_is_concluded_while_a_leader_is_known() -> None:
    raft = FakeRaft(config("n1", "n2", "n3"))
    raft.leader_id = "n1"
    nodes = {f"{i}:1": identification(i, WITHOUT) for i in ("n1", "n2", "n4")}
    check = check_of(raft, nodes)
    check._check()
    assert not raft.is_removed
    raft.leader_id = None
    check._check()
    assert raft.is_removed


def test_reports_from_before_a_new_term_are_discarded() -> None:
    """The node may have been added again during the requests."""
    raft = FakeRaft(config("n1", "n2", "n3"))
    nodes = {f"{i}:1": identification(i, WITHOUT) for i in ("n1", "n2", "n4")}
    check = check_of(raft, nodes)
    collect = check._collect_reports

    def collect_across_terms() -> list[ConfigurationReport]:
        reports = collect()
        raft.term += 1
        return reports

    check._collect_reports = collect_across_terms  # type: ignore[method-assign]
    check._check()
    assert not raft.is_removed

"""A node that was removed while down detects that, and no member wrongly concludes it."""

from __future__ import annotations

import random
from dataclasses import replace

import gevent
import pytest

from anchor.node.bootstrap.removal_check import (
    ConfigurationReport,
    RemovalCheck,
    parse_report,
    proves_removal,
)
from anchor.node.events import Events
from anchor.raft import Configuration, Member
from anchor.transport import Identification, JoinRequest, Unreachable, codec

N3 = Member("n3", "n3:1", incarnation=3)


def of(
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


def says(
    member_id: str, configuration: Configuration, index: int, *, committed: bool
) -> ConfigurationReport:
    """Return one node's report of its current configuration."""
    return ConfigurationReport(member_id, int(member_id[1:]), configuration, index, committed)


WITHOUT = of("n1", "n2", "n4")


def test_a_majority_of_a_committed_configuration_without_it_is_proof() -> None:
    """One of them must report it as committed."""
    reports = [says("n1", WITHOUT, 9, committed=True), says("n4", WITHOUT, 9, committed=False)]
    assert proves_removal(N3, reports)
    assert not proves_removal(Member("n4", incarnation=4), reports)


@pytest.mark.parametrize(
    "reports",
    [
        [],
        [says("n1", WITHOUT, 9, committed=True)],
        [says("n1", WITHOUT, 9, committed=False), says("n2", WITHOUT, 9, committed=False)],
        [says("n1", WITHOUT, 9, committed=True), says("n2", of("n2", "n3"), 12, committed=False)],
        [says("n1", WITHOUT, 9, committed=True), says("n2", WITHOUT, 7, committed=True)],
        [says("n1", WITHOUT, 9, committed=True), says("n5", WITHOUT, 9, committed=True)],
        [
            says("n1", WITHOUT, 9, committed=True),
            replace(says("n2", WITHOUT, 9, committed=True), incarnation=7),
        ],
        [says(i, of("n1", "n2", "n3"), 9, committed=True) for i in ("n1", "n2", "n3")],
        [says(i, of("n1", "n2", learners=("n3",)), 9, committed=True) for i in ("n1", "n2")],
        [
            says(i, of("n1", "n4", "n5", outgoing=("n1", "n2", "n6")), 9, committed=True)
            for i in ("n1", "n4")
        ],
    ],
    ids=[
        "no reports", "no quorum", "not committed", "one is newer", "different indexes",
        "from a non-member", "from a wiped member", "it is a voter", "it is a learner",
        "one side of a joint configuration",
    ],
)  # fmt: skip
def test_anything_less_proves_nothing(reports: list[ConfigurationReport]) -> None:
    assert not proves_removal(N3, reports)


def test_its_id_with_another_incarnation_is_somebody_else() -> None:
    reports = [says(i, of("n1", "n2", "n3"), 9, committed=True) for i in ("n1", "n2")]
    assert proves_removal(replace(N3, incarnation=33), reports)


def random_step(now: Configuration, chance: random.Random) -> list[Configuration]:
    """Return the entries of a random change: one configuration, or a joint one and its exit."""
    ids = [f"n{i}" for i in range(1, 7)]
    voters = set(chance.sample(ids, chance.choice([1, 2, 3, 4])))
    learners = set(chance.sample(ids, 2)) - voters
    target = of(*sorted(voters), learners=tuple(sorted(learners)))
    first = now.next_towards(target)
    return [first, first.leave_joint()] if first.is_joint else [first]


def a_quorum(configuration: Configuration, chance: random.Random) -> set[str]:
    """Return a random quorum."""
    ids = sorted(configuration.voters | configuration.voters_outgoing)
    chance.shuffle(ids)
    quorum: set[str] = set()
    while not configuration.is_quorum(quorum):
        quorum.add(ids.pop())
    return quorum


@pytest.mark.parametrize("seed", range(200))
def test_no_member_of_the_newest_committed_configuration_is_ever_told_that_it_is_out(
    seed: int,
) -> None:
    """This holds for any history of changes, and any lag that Raft allows."""
    chance = random.Random(seed)
    history = [of("n1", "n2", "n3")]
    while len(history) < 8:
        history += random_step(history[-1], chance)
    newest = chance.randrange(len(history))  # the last committed one; later ones may be reported
    goes_by = {f"n{i}": chance.randrange(len(history)) for i in range(1, 7)}
    for index in range(newest + 1):  # each committed entry is in the logs of one of its own quorums
        for member_id in a_quorum(history[index], chance):
            goes_by[member_id] = max(goes_by[member_id], index)
    reports = [
        says(member_id, history[at], at, committed=at <= newest and chance.random() < 0.8)
        for member_id, at in goes_by.items()
        if chance.random() < 0.9
    ]
    for member in history[newest].members.values():
        assert not proves_removal(member, reports), (newest, goes_by)


def test_what_another_cluster_or_an_empty_node_says_is_no_report() -> None:
    found = Identification("n1", 1, "c", "a", "h", "", 1, 2, WITHOUT.encode(), 9, True)
    assert parse_report(found, "c") == says("n1", WITHOUT, 9, committed=True)
    assert parse_report(found, "d") is None
    assert parse_report(replace(found, configuration=b""), "c") is None
    assert parse_report(replace(found, configuration=b"{"), "c") is None


def test_what_a_node_goes_by_travels_whole() -> None:
    found = Identification(
        "n1", 1, "c", "a", "h", "", 1, 2, WITHOUT.encode(), 9, True, ("n1", "n2"),
        last_contacts=(("n2", 0), ("n4", 86_400_000)),
    )  # fmt: skip
    assert codec.decode_identification(codec.encode_identification(found)) == found
    header = codec.header("c", "n1", 1, "", 0)
    for asked in (
        JoinRequest("n1", "a", "h", 1, voter=False, replace=True),
        JoinRequest("n1", "a", "h", 1, replace_lost=True),
    ):
        assert codec.decode_join(codec.encode_join(header, asked))[1] == asked


class Network:
    """The ``Identify`` responses by address."""

    def __init__(self, nodes: dict[str, Identification]) -> None:
        self._nodes = nodes

    def identify(self, address: str, timeout_seconds: float) -> Identification:
        assert timeout_seconds > 0
        if address not in self._nodes:
            raise Unreachable(address)
        return self._nodes[address]


class Core:
    """The parts of the Raft core that the check uses."""

    def __init__(self, configuration: Configuration) -> None:
        self.configuration = self.committed_configuration = configuration
        self.leader_id: str | None = None
        self.is_removed = False
        self.term = 7
        self.configuration_index = 3

    def mark_removed(self) -> None:
        self.is_removed = True


def departure_of(core: Core, nodes: dict[str, Identification]) -> RemovalCheck:
    """Return the check of n3, with a very short election timeout."""
    return RemovalCheck(core, Network(nodes), N3, lambda: "c", 0.001, Events())  # type: ignore[arg-type]


def identification(member_id: str, configuration: Configuration) -> Identification:
    """Return the response of a member of this configuration."""
    number = int(member_id[1:])
    return Identification(
        member_id, number, "c", f"{member_id}:1", "", "", 1, 2, configuration.encode(), 9, True
    )


def test_it_asks_on_until_it_knows_and_then_says_so(caplog: pytest.LogCaptureFixture) -> None:
    """Of the new configuration, n3 knows only n1, which names n4 and n5."""
    newest = of("n1", "n4", "n5")
    core = Core(of("n1", "n2", "n3"))
    nodes = {f"{i}:1": identification(i, newest) for i in ("n1", "n4", "n5")}
    running = gevent.spawn(departure_of(core, nodes).run)
    with gevent.Timeout(5), caplog.at_level("WARNING"):
        while "now responds with 410" not in caplog.text:
            gevent.sleep(0.01)
    running.kill()
    assert core.is_removed
    assert caplog.text.count("now responds with 410") == 1


def test_it_asks_nobody_while_somebody_leads() -> None:
    core = Core(of("n1", "n2", "n3"))
    core.leader_id = "n1"
    nodes = {f"{i}:1": identification(i, WITHOUT) for i in ("n1", "n2", "n4")}
    departure = departure_of(core, nodes)
    departure._check()
    assert not core.is_removed
    core.leader_id = None
    departure._check()
    assert core.is_removed


def test_what_it_heard_before_a_new_term_is_no_proof() -> None:
    """The node may have been added again during the requests."""
    core = Core(of("n1", "n2", "n3"))
    nodes = {f"{i}:1": identification(i, WITHOUT) for i in ("n1", "n2", "n4")}
    departure = departure_of(core, nodes)
    ask = departure._collect_reports

    def ask_for_long() -> list[ConfigurationReport]:
        reports = ask()
        core.term += 1
        return reports

    departure._collect_reports = ask_for_long  # type: ignore[method-assign]
    departure._check()
    assert not core.is_removed

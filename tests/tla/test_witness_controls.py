"""Negative controls: TLC rejects each violation of a witness rule at exactly the offending step."""

from __future__ import annotations

from unittest import mock

import pytest

from anchor.raft import WitnessRecord
from tests.simulation.witness_plan import generate_witness_plan
from tests.tla.checker import invalid_traces
from tests.tla.simulations import record_with_failure
from tests.tla.trace_builder import TraceBuilder

pytestmark = pytest.mark.extended

FOUR = ("a", "b", "c", "d")
BLANK = {"id": "w", "version": 1, "term": 0, "vote": None, "floor": [0, 0], "holders": []}


class WitnessTrace(TraceBuilder):
    """A trace of servers with a witness, in which each server reads the newest record."""

    def __init__(self, servers=("a", "b")):
        super().__init__(servers, "w")
        self.record = BLANK
        self.attempts = {}
        self("a", "locate", witness="w")

    def _issue(self, server, action, changes):
        self(server, "observe", record=self.record)
        next_version = {"version": self.record["version"] + 1, "term": self.terms[server]}
        self.attempts[server] = self.record | next_version | changes
        self(server, action, record=self.attempts[server])

    def ask_for_vote(self, server):
        self._issue(server, "ask for vote", {"vote": server})

    def record_holders(self, server, holders, **changes):
        term = self.terms[server]
        vote = self.record["vote"] if self.record["term"] == term else None
        floor = [term, len(self.logs[server])]
        fields = {"vote": vote, "floor": floor, "holders": list(holders)}
        self._issue(server, "record holders", fields | changes)

    def apply(self, server):
        self.record = self.attempts[server]
        self(server, "apply", record=self.record)

    def confirm(self, server):
        self(server, "confirm", record=self.attempts[server])

    def swap(self, server):
        self.apply(server)
        self.confirm(server)

    def lead(self, server):
        self.roles[server] = "leader"
        self(server, "become leader with witness", term=self.terms[server])

    def win_with_witness(self, server):
        self.ask_for_vote(server)
        self.swap(server)
        self.lead(server)

    def commit_with_holders(self, server):
        self.commits[server] = len(self.logs[server])
        self(server, "commit with holders", index=self.commits[server])

    def share(self, leader, follower):
        self.replicate(leader, follower, 1)
        self.save(follower)
        self.acknowledge(follower, leader)


def healthy():
    """``a`` leads term 2, and has committed entry 2 on both servers."""
    trace = WitnessTrace()
    trace.elect("a", "b")
    trace.propose("a", 1)
    trace.share("a", "b")
    trace.commit("a", 2)
    return trace


def degraded():
    """``a`` has then recorded itself as the holder, and has committed entry 3 alone."""
    trace = healthy()
    trace.record_holders("a", "a")
    trace.swap("a")
    trace.propose("a", 2)
    trace.commit_with_holders("a")
    return trace


def degraded_half():
    """``a`` leads two of four servers, which are the holders. Only ``a`` has entry 2."""
    trace = WitnessTrace(FOUR)
    trace.campaign("a")
    trace.support("b", "a")
    trace.win_with_witness("a")
    trace.propose("a", 1)
    trace.record_holders("a", "ab")
    trace.swap("a")
    return trace


# --------------------------------------------------------------------- the record


def foreign_record_trusted():
    trace = WitnessTrace()
    trace("a", "observe", record=BLANK | {"id": "other"})
    return trace


def rolled_back_record_trusted():
    trace = degraded()
    trace("b", "observe", record=trace.record)
    trace("b", "observe", record=BLANK)
    return trace


def record_that_nobody_wrote():
    trace = degraded()
    trace("b", "apply", record=trace.record | {"version": 3, "holders": []})
    return trace


def two_swaps_of_one_record():
    trace = WitnessTrace()
    for server in "ab":
        trace.campaign(server)
        trace.ask_for_vote(server)
    trace.apply("a")
    trace.apply("b")
    return trace


def swap_confirmed_before_it_is_applied():
    trace = healthy()
    trace.record_holders("a", "a")
    trace.confirm("a")
    return trace


# --------------------------------------------------------------------- elections


def two_votes_in_a_term():
    trace = WitnessTrace()
    trace.campaign("a")
    trace.win_with_witness("a")
    trace.campaign("b")
    trace.ask_for_vote("b")
    return trace


def vote_for_less_than_half():
    trace = WitnessTrace(FOUR)
    trace.campaign("a")
    trace.ask_for_vote("a")
    return trace


def vote_for_a_log_below_the_floor():
    trace = degraded()
    trace.record_holders("a", "")
    trace.swap("a")
    trace.campaign("b")
    trace.ask_for_vote("b")
    return trace


def vote_without_a_holder():
    trace = degraded()
    trace.campaign("b")
    trace.ask_for_vote("b")
    return trace


def leader_before_the_vote_is_confirmed():
    trace = WitnessTrace()
    trace.campaign("a")
    trace.ask_for_vote("a")
    trace.lead("a")
    return trace


def leader_with_the_vote_of_an_earlier_term():
    trace = WitnessTrace()
    trace.campaign("a")
    trace.ask_for_vote("a")
    trace.swap("a")
    trace.campaign("a")
    trace.lead("a")
    return trace


# --------------------------------------------------------------------- commitment


def holders_recorded_over_a_later_term():
    trace = healthy()
    trace.campaign("b")
    trace.win_with_witness("b")
    trace.record_holders("a", "a")
    return trace


def holders_recorded_without_raising_the_term():
    trace = healthy()
    trace.record_holders("a", "a", term=0)
    return trace


def floor_below_the_commit_index():
    trace = degraded()
    trace.record_holders("a", "", floor=[2, 2])
    return trace


def commit_before_the_holders_are_confirmed():
    trace = healthy()
    trace.propose("a", 2)
    trace.record_holders("a", "a")
    trace.commit_with_holders("a")
    return trace


def commit_after_the_holders_are_released():
    trace = degraded()
    trace.record_holders("a", "")
    trace.propose("a", 3)
    trace.commit_with_holders("a")
    return trace


def commit_with_the_holders_of_an_earlier_term():
    trace = degraded()
    trace.follow("a", "a")
    trace.campaign("a")
    trace.win_with_witness("a")
    trace.propose("a", 3)
    trace.commit_with_holders("a")
    return trace


def commit_without_one_of_the_holders():
    trace = degraded_half()
    trace.follow("c", "a")
    trace.share("a", "c")
    trace.commit_with_holders("a")
    return trace


# --------------------------------------------------------------------- membership


def voter_added_without_a_joint_configuration():
    trace = healthy()
    trace("a", "propose", entries=[[2, 2, [["a", "b", "c"]], "w"]])
    return trace


def witness_replaced_in_one_step():
    trace = healthy()
    trace("a", "propose", entries=[[2, 2, [["a", "b"]], "other"]])
    return trace


# --------------------------------------------------------------------- reads


def read_without_holders():
    trace = healthy()
    trace("a", "begin read")
    trace("a", "serve read", index=2, servers=["a"])
    return trace


def read_without_one_of_the_holders():
    trace = degraded_half()
    trace.share("a", "b")
    trace.commit_with_holders("a")
    trace("a", "begin read")
    trace("a", "serve read", index=2, servers=["a", "c"])
    return trace


def read_that_misses_a_commit():
    trace = degraded()
    trace("a", "begin read")
    trace("a", "serve read", index=2, servers=["a"])
    return trace


def lease_after_the_holders_are_released():
    trace = degraded()
    trace("a", "use lease", servers=["a"])
    trace.record_holders("a", "")
    trace("a", "use lease", servers=["a"])
    return trace


# --------------------------------------------------------------------- a faulty core


def core_that_ignores_the_holders():
    """The first simulation in which the fault shows, up to the stale server's request."""
    with mock.patch.object(WitnessRecord, "needs_holder_vote", return_value=False):
        for seed in range(20):
            trace, failure = record_with_failure(generate_witness_plan(seed))
            asked = [number for number, step in enumerate(trace) if step.action == "ask for vote"]
            if failure is not None:
                return trace[: asked[-1] + 1]
    pytest.fail("no simulation exposes the fault")


FAULTS = [
    foreign_record_trusted,
    rolled_back_record_trusted,
    record_that_nobody_wrote,
    two_swaps_of_one_record,
    swap_confirmed_before_it_is_applied,
    two_votes_in_a_term,
    vote_for_less_than_half,
    vote_for_a_log_below_the_floor,
    vote_without_a_holder,
    leader_before_the_vote_is_confirmed,
    leader_with_the_vote_of_an_earlier_term,
    holders_recorded_over_a_later_term,
    holders_recorded_without_raising_the_term,
    floor_below_the_commit_index,
    commit_before_the_holders_are_confirmed,
    commit_after_the_holders_are_released,
    commit_with_the_holders_of_an_earlier_term,
    commit_without_one_of_the_holders,
    voter_added_without_a_joint_configuration,
    witness_replaced_in_one_step,
    read_without_holders,
    read_without_one_of_the_holders,
    read_that_misses_a_commit,
    lease_after_the_holders_are_released,
    core_that_ignores_the_holders,
]


def test_each_violation_is_rejected_at_its_last_step():
    traces = {fault.__name__: fault() for fault in FAULTS}
    prefixes = {f"{name} without its last step": trace[:-1] for name, trace in traces.items()}
    names = [*traces, *prefixes]
    rejected = invalid_traces([*traces.values(), *prefixes.values()])
    assert [names[number] for number in rejected] == list(traces)

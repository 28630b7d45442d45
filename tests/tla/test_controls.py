"""Negative controls: TLC rejects each violation of Raft at exactly the offending step."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.mutants.sources import copy_sources
from tests.mutants.table import MUTANTS
from tests.tla.checker import invalid_traces
from tests.tla.trace_builder import SERVERS, TraceBuilder
from tests.tla.traces import Step

pytestmark = pytest.mark.extended


def two_votes_in_a_term() -> TraceBuilder:
    """§5.2: one vote per term."""
    trace = TraceBuilder()
    trace.campaign("n1")
    trace.campaign("n2")
    trace.follow("n3", "n1")
    trace.vote("n3", "n1")
    trace.vote("n3", "n2")
    return trace


def vote_for_an_outdated_log() -> TraceBuilder:
    """§5.4.1: the candidate's log has to be at least as up-to-date."""
    trace = TraceBuilder()
    trace.elect("n1", "n2")
    trace.propose("n1", 1)
    trace.campaign("n3")
    trace.campaign("n3")
    trace.follow("n1", "n3")
    trace.vote("n1", "n3")
    return trace


def vote_sent_before_it_is_durable() -> TraceBuilder:
    """Figure 2: a crash could lose the vote and allow a second one."""
    trace = TraceBuilder()
    trace.campaign("n1")
    trace.follow("n2", "n1")
    trace.vote("n2", "n1")
    trace("n2", "send vote", term=2, **{"for": "n1"})
    return trace


def leader_without_a_majority() -> TraceBuilder:
    """§5.2: its own vote is one of three."""
    trace = TraceBuilder()
    trace.campaign("n1")
    trace("n1", "become leader", term=2)
    return trace


def entry_acknowledged_before_it_is_durable() -> TraceBuilder:
    """Figure 2: the leader would count an entry that a crash could lose."""
    trace = TraceBuilder()
    trace.elect("n1", "n2")
    trace.propose("n1", 1)
    trace.replicate("n1", "n2", 1)
    trace("n2", "send ack", term=2, index=2)
    return trace


def commit_without_a_majority() -> TraceBuilder:
    """§5.3: it is on one disk of three."""
    trace = TraceBuilder()
    trace.elect("n1", "n2")
    trace.propose("n1", 1)
    trace.commit("n1", 2)
    return trace


def old_entry_committed_by_counting() -> TraceBuilder:
    """§5.4.2, Figure 8: two of three have the entry, but a server without it can still win."""
    trace = TraceBuilder()
    trace.elect("n1", "n2")
    trace.propose("n1", 1)
    trace.follow("n3", "n1")
    trace.elect("n3", "n2")  # in term 3, without that entry
    trace.follow("n1", "n3")
    trace.elect("n1", "n2")
    trace.replicate("n1", "n2", 1)
    trace.save("n2")
    trace.acknowledge("n2", "n1")
    trace.commit("n1", 2)
    return trace


def committed_entry_truncated() -> TraceBuilder:
    """§5.4.3: a late append that ends before the entry is no conflict and must not truncate."""
    trace = TraceBuilder()
    trace.elect("n1", "n2")
    trace.propose("n1", 1)
    trace.propose("n1", 2)
    trace.replicate("n1", "n2", 1)
    trace.save("n2")
    trace.acknowledge("n2", "n1")
    trace.commit("n1", 3)
    entries = trace.logs["n1"][1:2]
    trace("n2", "accept", before=1, term=1, entries=entries, until=2, index=2, last=2)
    return trace


def entry_that_its_leader_never_had() -> TraceBuilder:
    """§5.3: a term and an index identify one entry."""
    trace = TraceBuilder()
    trace.elect("n1", "n2")
    trace.propose("n1", 1)
    trace("n2", "accept", before=1, term=1, entries=[[2, 7, []]], until=2, index=2, last=2)
    return trace


def two_voters_changed_at_once() -> TraceBuilder:
    """§6: without a joint configuration, two majorities may be disjoint."""
    trace = TraceBuilder()
    trace.elect("n1", "n2")
    trace.propose("n1", 1)
    trace.replicate("n1", "n2", 1)
    trace.save("n2")
    trace.acknowledge("n2", "n1")
    trace.commit("n1", 2)
    trace("n1", "propose", entries=[[2, 2, [["n1"]]]])
    return trace


def _established(servers: tuple[str, ...] = SERVERS) -> TraceBuilder:
    """Return a trace in which n1 leads all servers, and has committed index 2 in its term."""
    trace = TraceBuilder(servers)
    trace.campaign("n1")
    for follower in servers[1:]:
        trace.support(follower, "n1")
    trace.roles["n1"] = "leader"
    trace("n1", "become leader", term=2)
    trace.propose("n1", 1)
    for follower in servers[1:]:
        trace.replicate("n1", follower, 1)
        trace.save(follower)
        trace.acknowledge(follower, "n1")
    trace.commit("n1", 2)
    return trace


def _with_offer(trace: TraceBuilder) -> TraceBuilder:
    """Let n1 store index 3 and offer it to n2."""
    trace.propose("n1", 2)
    trace("n1", "offer", index=3, **{"for": "n2"})
    return trace


def offer_before_it_is_durable() -> TraceBuilder:
    """The follower would commit an entry that is on one disk of three."""
    trace = _established()
    trace("n1", "propose", entries=[[2, 2, []]])
    trace("n1", "offer", index=3, **{"for": "n2"})
    return trace


def offer_among_five_voters() -> TraceBuilder:
    """Two of five are no majority."""
    return _with_offer(_established((*SERVERS, "n4", "n5")))


def early_commit_before_it_is_durable() -> TraceBuilder:
    """The entry is only on the leader's disk."""
    trace = _with_offer(_established())
    trace.replicate("n1", "n2", 2)
    trace("n2", "commit early", index=3)
    return trace


def read_that_misses_an_early_commit() -> TraceBuilder:
    """The leader's commit index does not cover what n2 has acknowledged to its clients."""
    trace = _with_offer(_established())
    trace.replicate("n1", "n2", 2)
    trace.save("n2")
    trace("n2", "commit early", index=3)
    trace("n1", "begin read")
    trace("n1", "serve read", index=2, servers=["n1", "n3"])
    return trace


FAULTS: list[Callable[[], TraceBuilder]] = [
    two_votes_in_a_term,
    vote_for_an_outdated_log,
    vote_sent_before_it_is_durable,
    leader_without_a_majority,
    entry_acknowledged_before_it_is_durable,
    commit_without_a_majority,
    old_entry_committed_by_counting,
    committed_entry_truncated,
    entry_that_its_leader_never_had,
    two_voters_changed_at_once,
    offer_before_it_is_durable,
    offer_among_five_voters,
    early_commit_before_it_is_durable,
    read_that_misses_an_early_commit,
]


# The mutants in tests.mutants whose faults the specification covers.
CORE_MUTANTS = (
    "figure-8",
    "vote-lost-on-restart",
    "acknowledgement-before-sync",
    "offer-before-leader-fsync",
    "offer-taken-before-follower-fsync",
)


def test_each_violation_is_rejected_at_its_last_step() -> None:
    faults = [fault() for fault in FAULTS]
    prefixes = [trace[:-1] for trace in faults]
    assert invalid_traces([*faults, *prefixes]) == list(range(len(faults)))


def test_traces_of_mutated_cores_are_rejected(tmp_path: Path) -> None:
    """test_traces.py checks traces of the unmodified core."""
    traces = [record_fault(name, tmp_path / name) for name in CORE_MUTANTS]
    assert invalid_traces(traces) == list(range(len(traces)))


def record_fault(name: str, directory: Path) -> list[Step]:
    """Record a simulation in a copy of the sources with this mutant applied."""
    copy_sources(directory, MUTANTS[name])
    command = [sys.executable, "-m", "tests.tla.record_mutant", name, "10"]
    result = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=True)
    return [Step(*line) for line in json.loads(result.stdout)]

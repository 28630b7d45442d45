"""Negative controls: TLC rejects each violation of Raft at exactly the offending step."""

from __future__ import annotations

import json
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest

from tests.mutants.sources import copy_sources
from tests.mutants.table import MUTANTS
from tests.tla.checker import NoCheckerError, programs, strays
from tests.tla.lines import Line
from tests.tla.telling import Telling

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path


def two_votes_in_a_term() -> Telling:
    """§5.2: one vote per term."""
    told = Telling()
    told.campaign("n1")
    told.campaign("n2")
    told.follow("n3", "n1")
    told.vote("n3", "n1")
    told.vote("n3", "n2")
    return told


def vote_for_who_lacks_entries() -> Telling:
    """§5.4.1: the candidate's log has to be at least as up-to-date."""
    told = Telling()
    told.elect("n1", "n2")
    told.propose("n1", 1)
    told.campaign("n3")
    told.campaign("n3")
    told.follow("n1", "n3")
    told.vote("n1", "n3")
    return told


def vote_said_before_it_is_durable() -> Telling:
    """Figure 2: a crash could lose the vote and allow a second one."""
    told = Telling()
    told.campaign("n1")
    told.follow("n2", "n1")
    told.vote("n2", "n1")
    told("n2", "send vote", term=2, **{"for": "n1"})
    return told


def leader_without_a_majority() -> Telling:
    """§5.2: its own vote is one of three."""
    told = Telling()
    told.campaign("n1")
    told("n1", "become leader", term=2)
    return told


def entry_acknowledged_before_it_is_durable() -> Telling:
    """Figure 2: the leader would count an entry that a crash could lose."""
    told = Telling()
    told.elect("n1", "n2")
    told.propose("n1", 1)
    told.replicate("n1", "n2", 1)
    told("n2", "send ack", term=2, index=2)
    return told


def commit_without_a_majority() -> Telling:
    """§5.3: it is on one disk of three."""
    told = Telling()
    told.elect("n1", "n2")
    told.propose("n1", 1)
    told.commit("n1", 2)
    return told


def old_entry_committed_by_counting() -> Telling:
    """§5.4.2, Figure 8: two of three have the entry, but a server without it can still win."""
    told = Telling()
    told.elect("n1", "n2")
    told.propose("n1", 1)
    told.follow("n3", "n1")
    told.elect("n3", "n2")  # in term 3, without that entry
    told.follow("n1", "n3")
    told.elect("n1", "n2")
    told.replicate("n1", "n2", 1)
    told.save("n2")
    told.acknowledge("n2", "n1")
    told.commit("n1", 2)
    return told


def committed_entry_truncated() -> Telling:
    """§5.4.3: a late append that ends before the entry is no conflict and must not truncate."""
    told = Telling()
    told.elect("n1", "n2")
    told.propose("n1", 1)
    told.propose("n1", 2)
    told.replicate("n1", "n2", 1)
    told.save("n2")
    told.acknowledge("n2", "n1")
    told.commit("n1", 3)
    entries = told.logs["n1"][1:2]
    told("n2", "accept", before=1, term=1, entries=entries, until=2, index=2, last=2)
    return told


def entry_that_its_leader_never_had() -> Telling:
    """§5.3: a term and an index identify one entry."""
    told = Telling()
    told.elect("n1", "n2")
    told.propose("n1", 1)
    told("n2", "accept", before=1, term=1, entries=[[2, 7, []]], until=2, index=2, last=2)
    return told


def two_voters_changed_at_once() -> Telling:
    """§6: without a joint configuration, two majorities may be disjoint."""
    told = Telling()
    told.elect("n1", "n2")
    told.propose("n1", 1)
    told.replicate("n1", "n2", 1)
    told.save("n2")
    told.acknowledge("n2", "n1")
    told.commit("n1", 2)
    told("n1", "propose", entries=[[2, 2, [["n1"]]]])
    return told


FAULTS: list[Callable[[], Telling]] = [
    two_votes_in_a_term,
    vote_for_who_lacks_entries,
    vote_said_before_it_is_durable,
    leader_without_a_majority,
    entry_acknowledged_before_it_is_durable,
    commit_without_a_majority,
    old_entry_committed_by_counting,
    committed_entry_truncated,
    entry_that_its_leader_never_had,
    two_voters_changed_at_once,
]


# The mutants in tests.mutants whose faults the specification covers.
FAULTS_OF_THE_CORE = ("figure-8", "vote-lost-on-restart", "acknowledgement-before-sync")


@pytest.fixture(autouse=True)
def _checker() -> None:
    try:
        programs()
    except NoCheckerError as error:
        pytest.skip(str(error))


def test_each_fault_is_refused_and_nothing_before_it() -> None:
    faults = [fault() for fault in FAULTS]
    until_then = [told[:-1] for told in faults]
    assert strays([*faults, *until_then]) == list(range(len(faults)))


def test_faults_of_the_core_itself_are_refused(tmp_path: Path) -> None:
    """test_traces.py checks traces of the unmodified core."""
    worlds = [record_fault(name, tmp_path / name) for name in FAULTS_OF_THE_CORE]
    assert strays(worlds) == list(range(len(worlds)))


def record_fault(name: str, directory: Path) -> list[Line]:
    """Record a simulation in a copy of the sources with this mutant applied."""
    copy_sources(directory, MUTANTS[name])
    command = [sys.executable, "-m", "tests.tla.record_mutant", name, "10"]
    ran = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=True)
    return [Line(*line) for line in json.loads(ran.stdout)]

"""A mutant: one deliberate fault, and the check that must detect it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from tests.simulation.plan import Plan


class Simulated(NamedTuple):
    """The simulation must catch the mutant under ``plan``, by violating ``claim``."""

    plan: Plan  # seeds are tried in order from the plan's; a lucky first one saves time
    claim: str


class Tested(NamedTuple):
    """The test with this pytest ID must fail with an error that contains ``claim``."""

    test: str
    claim: str = "assert "


@dataclass(frozen=True, slots=True)
class Mutant:
    """One fault: ``replacement`` replaces ``text`` in the file at ``path``."""

    name: str
    description: str  # the faulty behaviour and the guarantee it violates
    path: str  # relative to the package
    text: str  # must occur exactly once
    replacement: str
    check: Simulated | Tested

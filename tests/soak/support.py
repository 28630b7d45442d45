"""Asserts the outcome of a soak run."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tests.soak.hosts import Hosts
    from tests.soak.rounds import Round


def assert_passed(finished: Round, hosts: Hosts) -> None:
    """Check that the round had no failures and did acknowledge writes."""
    failures = [*map(str, finished.violations), *finished.failures]
    assert not failures, "\n".join(
        [*failures, *(event for _, event in finished.timeline), hosts.cluster.logs()]
    )
    assert finished.acknowledged > 0

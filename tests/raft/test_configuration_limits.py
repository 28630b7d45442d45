"""A leader proposes only configurations that its followers can receive and decode."""

from __future__ import annotations

from dataclasses import replace

import pytest

from anchor.conventions.protocols import BASE_PROTOCOL
from anchor.raft import Configuration, InvalidConfiguration, Member
from anchor.raft.configuration import MAX_CONFIGURATION_BYTES

HUGE = "x" * MAX_CONFIGURATION_BYTES


def with_learners(*learners: Member) -> Configuration:
    members = {each.id: each for each in learners}
    return Configuration({"a": Member("a"), **members}, frozenset("a"), learners=frozenset(members))


@pytest.mark.parametrize(
    "member",
    [Member(HUGE), Member("b", HUGE), Member("b", "\udcff:1"), Member("b", incarnation=-1)],
)
def test_member_that_followers_would_reject_is_not_added(member: Member) -> None:
    with pytest.raises(InvalidConfiguration, match=r"over the limit|could not read"):
        with_learners().next_towards(with_learners(member))


def test_oversized_configuration_can_shrink() -> None:
    target = with_learners(Member("b", HUGE))
    assert with_learners(Member("b", HUGE), Member("c", HUGE)).next_towards(target) == target


def test_only_a_configuration_with_members_can_be_below_the_base_protocol():
    old = Configuration({"a": Member("a", "a:1")}, frozenset("a"), protocol_version=6)
    assert old.is_below_base
    assert not replace(old, protocol_version=BASE_PROTOCOL).is_below_base
    assert not Configuration().is_below_base

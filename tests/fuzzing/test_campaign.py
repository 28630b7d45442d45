"""The fuzzing engine finds, shrinks and reports failures."""

from __future__ import annotations

import random
from threading import Event
from typing import TYPE_CHECKING

import pytest

from tests.fuzzing.campaign import Campaign, Hung, limited
from tests.fuzzing.choices import Choices
from tests.fuzzing.conversation import said
from tests.fuzzing.fields import parse, with_another_field
from tests.fuzzing.target import Target

if TYPE_CHECKING:
    from pathlib import Path

STORY = b"a long story that comes to a bad end, as such stories do"


def read(given: bytes) -> set[str]:
    """Fail if the input contains ``bad``."""
    if b"bad" in given:
        raise KeyError("bad")
    return {word.decode("latin-1") for word in given.split()[:1]}


def test_a_failing_input_is_made_small_kept_and_reported_once(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    campaign = Campaign("x", Target(read, [STORY]), random.Random(1), tmp_path / "found")
    campaign.run(60, inputs=200)
    assert campaign.tried == 200
    (path,) = campaign.failures.values()
    assert path.read_bytes() == b"bad"
    assert capsys.readouterr().out.count(f"python -m tests.fuzzing x --replay {path}") == 1


def test_an_input_that_takes_for_ever_is_a_failure() -> None:
    with pytest.raises(Hung), limited(0.01):
        Event().wait(60)


def test_messages_are_changed_field_by_field() -> None:
    rng = random.Random(1)
    changed = [(wire, with_another_field(rng, wire)) for _, wire in said() for _ in range(20)]
    assert all(parse(after) or len(after) < len(before) for before, after in changed)
    assert sum(before != after for before, after in changed) > 0.7 * len(changed)


def test_any_bytes_are_decisions() -> None:
    choices = Choices(b"\x05\x01\x00\xff")
    assert choices.one_of("abc") == "c"
    assert choices.below(1000) == 256
    assert (choices.are_left, choices.once_in(256), choices.are_left) == (True, True, False)
    assert choices.one_of("abc") == "a"

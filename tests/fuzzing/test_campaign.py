"""The fuzzing engine finds, shrinks and reports failures."""

from __future__ import annotations

import random
from pathlib import Path
from threading import Event

import pytest

from tests.fuzzing.campaign import Campaign, Hung, time_limit
from tests.fuzzing.mutators.choices import Choices
from tests.fuzzing.mutators.protobuf_fields import mutate_protobuf_field, parse
from tests.fuzzing.support.peer_messages import sample_messages
from tests.fuzzing.target import Target

pytestmark = pytest.mark.extended

SEED = b"a long story that comes to a bad end, as such stories do"


def read(data: bytes) -> set[str]:
    """Fail if the input contains ``bad``."""
    if b"bad" in data:
        raise KeyError("bad")
    return {word.decode("latin-1") for word in data.split()[:1]}


def test_failing_input_is_shrunk_saved_and_reported_once(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    campaign = Campaign("x", Target(read, [SEED]), random.Random(1), tmp_path / "found")
    campaign.run(60, inputs=200)
    assert campaign.tried == 200
    (path,) = campaign.failures.values()
    assert path.read_bytes() == b"bad"
    assert capsys.readouterr().out.count(f"python -m tests.fuzzing x --replay {path}") == 1


def test_time_limit_interrupts_a_hanging_input() -> None:
    with pytest.raises(Hung), time_limit(0.01):
        Event().wait(60)


def test_protobuf_mutations_usually_change_the_message_and_keep_it_parseable() -> None:
    rng = random.Random(1)
    changed = [
        (wire, mutate_protobuf_field(rng, wire)) for _, wire in sample_messages() for _ in range(20)
    ]
    assert all(parse(after) or len(after) < len(before) for before, after in changed)
    assert sum(before != after for before, after in changed) > 0.7 * len(changed)


def test_choices_are_read_in_order_and_default_to_the_first_option() -> None:
    choices = Choices(b"\x05\x01\x00\xff")
    assert choices.one_of("abc") == "c"
    assert choices.below(1000) == 256
    assert (choices.has_more, choices.once_in(256), choices.has_more) == (True, True, False)
    assert choices.one_of("abc") == "a"

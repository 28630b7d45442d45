"""A service's verdict follows from the states of its instances."""

from collections import Counter

import pytest

from anchor.conventions.instance_states import verdict_of


@pytest.mark.parametrize(
    ("states", "verdict"),
    [
        ("healthy maintenance replaced", "healthy"),
        ("healthy failing", "degraded"),
        ("healthy lost", "degraded"),
        ("maintenance lost", "down"),
        ("failing", "down"),
        ("maintenance maintenance", "maintenance"),
        ("replaced", "stopped"),
    ],
)
def test_a_service_is_healthy_only_if_an_instance_serves_and_none_is_down(states, verdict):
    assert verdict_of(Counter(states.split())) == verdict

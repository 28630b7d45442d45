"""A service's verdict follows from the states of its instances."""

from collections import Counter

import pytest

from anchor.conventions.instance_states import verdict_of
from anchor.diagnostics.checks.services import check_services
from anchor.diagnostics.findings import Cluster
from tests.support.diagnostics.doctor_reports import reports_with


@pytest.mark.parametrize(
    ("states", "verdict"),
    [
        ("healthy maintenance replaced", "healthy"),
        ("healthy failing", "degraded"),
        ("healthy lost", "degraded"),
        ("maintenance lost", "down"),
        ("failing", "down"),
        ("maintenance maintenance", "maintenance"),
        ("healthy starting", "healthy"),
        ("starting maintenance", "starting"),
        ("replaced", "stopped"),
    ],
)
def test_a_service_is_healthy_only_if_an_instance_serves_and_none_is_down(states, verdict):
    assert verdict_of(Counter(states.split())) == verdict


def test_doctor_says_which_verdicts_it_has_found():
    search = {"is_current": True, "verdicts": {"healthy": 2, "maintenance": 1}}
    (finding,) = check_services(Cluster("node1", reports_with({"node1.services": search})))
    assert finding.message.endswith("(maintenance: 1, healthy: 2)")

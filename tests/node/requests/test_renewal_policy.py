"""Which renewals wait for a shared round, and for how long, in virtual time."""

import pytest

from anchor.node.requests.renewal_policy import MAX_WAIT_SECONDS, RenewalPolicy

ELECTION_SECONDS, ROUND_SECONDS, PERIOD_SECONDS = 1.0, 0.002, 3.5


def waits_in(passes, members=1):
    """Renew so many leases in each pass, one by one and on the members in turn; count the waits."""
    policies, now, waits = [RenewalPolicy() for _ in range(members)], 0.0, []
    for leases in passes:
        waits.append(0)
        for lease in range(leases):
            policy = policies[lease % members]
            if policy.is_periodic(1, now):
                waits[-1] += 1
                now += MAX_WAIT_SECONDS
            now += ROUND_SECONDS
            policy.responded(1, now)
        now += PERIOD_SECONDS
    return waits


def test_an_idle_host_waits_from_its_second_renewal_on():
    assert waits_in([1, 1, 1]) == [0, 1, 1]


@pytest.mark.parametrize("members", [1, 3, 7])
def test_a_client_that_renews_one_lease_after_another_never_waits(members):
    assert waits_in([100, 100, 100], members) == [0, 0, 0]


def test_a_client_that_changes_its_pattern_waits_once_on_each_member():
    assert waits_in([5, 100, 100, 1, 1], members=5) == [0, 5, 0, 0, 1]


@pytest.mark.parametrize(("left", "wait"), [(-1, 0), (0.6, 0), (2, 0), (3, 0.05), (3600, 0.25)])
def test_a_wait_leaves_the_time_for_a_failover(left, wait):
    assert RenewalPolicy().wait_seconds(left, ELECTION_SECONDS) == pytest.approx(wait)


def test_renewals_that_find_no_company_rarely_wait():
    policy, waits = RenewalPolicy(), 0
    for _ in range(1000):
        if policy.wait_seconds(10, ELECTION_SECONDS):
            policy.wait_ended(renewals=1)
            waits += 1
    assert waits < 15

"""The record of an administrator's removal, and the leader's check of join requests."""

from dataclasses import replace

import pytest

from anchor.fsm import SetAccess, encode_command
from anchor.raft import NotReady
from anchor.replica.errors import ChangeTimeout, DiskFull, MembershipError
from anchor.security.users import Accounts
from anchor.transport import BARRED
from tests.node.membership.harness import NEW, join_request, membership_of, run_during
from tests.support.node.replicas import Client, world_with_permissions

RECORD = b"removed-node/n4"


class Leader:
    """The leader of a cluster with TLS. ``n4`` runs with a certificate of its own."""

    def __init__(self):
        self.world = world_with_permissions()
        self.replica = self.world.replicas["n1"]
        self.membership = membership_of(self.world, "n1")
        self.removed_nodes = self.membership.removed_nodes
        self.removed_nodes.change_records = self.change_records
        self.new = replace(NEW, has_own_certificate=True)
        transport = self.membership.coordinator.transport
        identify = transport.identify
        transport.identify = lambda at, s: self.new if at == NEW.address else identify(at, s)
        self.rejected_writes = 0
        self.after_write = lambda: None

    def change_records(self, compute):
        if self.rejected_writes:
            self.rejected_writes -= 1
            raise DiskFull("the disk is full")
        change = SetAccess(self.replica.machine.access_version, tuple(compute(Accounts()).items()))
        if change.changes:
            self.replica.write(encode_command(change), None, Client(1e9))
            self.world.run()
            self.after_write()

    def remove(self, member_id):
        run_during(self.world, lambda: self.membership.remove_member(member_id, 5))

    def join(self, incarnation=NEW.incarnation, **fields):
        """Return the error code for a request that another member has forwarded."""
        request = replace(join_request(incarnation=incarnation), **fields)
        return run_during(self.world, lambda: self.membership.on_join(request, 5)).error_code


@pytest.fixture
def leader():
    return Leader()


@pytest.mark.parametrize("fields", [{}, {"replace": True}, {"replace_lost": True}], ids=str)
def test_the_leader_rejects_a_removed_node_until_an_operator_adds_it(leader, fields):
    assert leader.join() == ""
    leader.remove("n4")
    assert leader.join(**fields) == BARRED
    assert leader.removed_nodes.outdated_records() == {}
    assert leader.join(incarnation=0) == ""
    assert not leader.removed_nodes.is_barred("n4")
    assert leader.removed_nodes.outdated_records() == {RECORD: b""}
    assert membership_of(leader.world, "n2").removed_nodes.outdated_records() == {}


def test_repeating_an_earlier_removal_bars_only_a_certificate_for_that_id(leader):
    leader.remove("n4")
    assert leader.join() == BARRED
    leader.new = NEW
    assert leader.join() == ""


def test_a_vacancy_is_not_barred_by_the_record_of_a_failed_removal(leader):
    leader.removed_nodes.confirm(["n4"])
    raft = leader.replica.raft
    raft.propose_configuration(replace(raft.configuration, vacancies=("n4",)))
    assert leader.join(rejoin=True) == ""


def test_the_record_precedes_the_removal_and_is_kept_meanwhile(leader):
    leader.join()
    seen = []
    leader.after_write = lambda: seen.append(
        (leader.membership.knows("n4"), leader.removed_nodes.outdated_records())
    )
    leader.remove("n4")
    assert seen == [(True, {})]


def test_the_leader_decides_only_once_it_has_applied_its_configuration(leader):
    raft = leader.replica.raft
    raft.propose_configuration(replace(raft.configuration, vacancies=("n5",)))
    with pytest.raises(NotReady):
        leader.removed_nodes.check_join(join_request(incarnation=NEW.incarnation), leader.new)


def test_a_rejected_removal_bars_nothing(leader):
    leader.world.cut.add("n2")
    with pytest.raises(MembershipError, match="quorum"):
        leader.remove("n3")
    assert b"removed-node/n3" not in leader.replica.machine.access()


def test_a_cluster_that_rejects_writes_can_remove_a_member_but_reports_no_success(leader):
    leader.rejected_writes = 2
    with pytest.raises(ChangeTimeout, match=r"removal is committed.*disk is full.*repeat"):
        leader.remove("n3")
    assert not leader.membership.knows("n3")
    leader.remove("n3")
    assert leader.removed_nodes.is_barred("n3")

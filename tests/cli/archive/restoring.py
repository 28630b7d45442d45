"""Changes the access records of an archived cluster, and reads those of a restored one."""

from contextlib import closing

from anchor.fsm import SetAccess, StateMachine
from anchor.security.users import Accounts, removal_records
from anchor.storage.directory import DataDirectory


def accounts_in(directory):
    with closing(DataDirectory.open(directory, "new")) as opened:
        machine = StateMachine(opened.state)
        return Accounts.load(machine.access_version, {**machine.access()})


def administer(cluster, *steps):
    """Make each change with the records that a node adds to it. Return all records afterwards."""
    for changes in steps:
        accounts = Accounts.load(0, cluster.machine.access())
        added = accounts.identity_changes(changes) | accounts.block_changes(changes)
        added |= removal_records(changes, int(cluster.seconds * 1000))
        cluster.execute(SetAccess(cluster.machine.access_version, (*(changes | added).items(),)))
    return {**cluster.machine.access()}

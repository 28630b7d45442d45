"""Decides who has access after a restore, from the access records of an archive's timelines.

Theory of operation
===================

A *successor* is a timeline that has taken the restored one's place. Its records replace all if its
own restore has given it the last records of its predecessor, or has undone changes with
``--users=old``. Otherwise it may have begun with outdated records, as from an old backup file. So
only the changes that it has made since its first backup are applied, unless that backup is gone. A
record that neither the successor nor the restored point has is always left out, because it may be
an intruder's.

A relative that may have run at the same time, such as a rehearsal, grants nothing. A token or
certificate that any of them has revoked stays revoked, even among the old records. So does the
block of a removed user's name, unless the newest timeline knows of that removal and has lifted it.
The old records also lack an issuer that was removed later, or that has lost a pinned key. A node
that the restored timeline or a successor has removed stays removed in both sets of records.

All other records are opaque here. Those that describe the running cluster (alarms, permissive
members, login keys and the fetched keys of issuers) are omitted, as in a backup.

Example
=======

Cluster A is restored to a point at which it had the users ann and bob, and the tokens 1 and 2.
Later A removed bob, and failed. Its successor B began from an old backup file, and a rehearsal R
ran beside B.

=============  =====================  =====================  ==================================
Timeline       First records          Last records           Effect
=============  =====================  =====================  ==================================
A, restored    ann, bob, 1, 2         ann, 1, 2              The latest records start from here.
B, successor   ann, bob, 1, 2, 9      ann, bob, 1, 2, 9, 3   It adds 3, but neither bob nor 9.
R, rehearsal   ann, 1, 2              ann, eve, 1            It revokes 2, and does not add eve.
=============  =====================  =====================  ==================================

The latest records are ann, 1 and 3. The old records are ann, bob and 1. One warning says that R has
other users, and another that B did not begin with A's last records.
"""

from __future__ import annotations

import hashlib
import json
from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.backup.locations.backups import short_id
from anchor.backup.timelines import cluster_of
from anchor.fsm import ACCESS_PREFIX
from anchor.fsm.encoding.records import UNSAVED_ACCESS_PREFIX
from anchor.security.users import (
    BLOCKED,
    ENTERED,
    REMOVED,
    REMOVED_NODE,
    TOKEN,
    USER,
    Accounts,
    issuer_removal,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

type Records = dict[bytes, bytes]

CHOSEN_FOR = b"old-users"
"""The record that names the last cluster whose access records a restore of an archive has chosen.

Unless ``--users=old`` has undone a change, it also has a digest of those records. Release 0.10.0
wrote only the form without a digest, and older releases wrote none.
"""

RISK = "revoked access may be valid again; check 'token list' and 'user list'"


@dataclass(frozen=True, slots=True)
class Timeline:
    """The first and last known access records of a timeline."""

    cluster: str
    first: Records  # of its oldest readable backup, or of the restored point
    last: Records
    is_successor: bool = False
    has_start: bool = True  # False if ``first`` comes from a later time than its start


@dataclass(frozen=True, slots=True)
class AccessChoice:
    """The access records of the restored point, and the two sets that a restore can use."""

    at_point: Records
    old: Records  # without the tokens, certificates and issuers that were revoked later
    latest: Records
    latest_cluster: str
    warnings: Sequence[str] = ()


def decide_access(
    own: Timeline, later: Sequence[Timeline], newest: Timeline, current: Sequence[Timeline]
) -> AccessChoice:
    """Combine the restored timeline with its ``later`` relatives, which are ordered by age.

    ``newest`` is the last successor, or ``own`` if there is no single one. ``current`` are the
    timelines that have had keys, and that none has replaced. They only cause warnings.
    """
    at_point, relatives = own.first, (own, *later)
    warnings = [
        f"cluster {other.cluster} has other users or tokens, but is not known to have "
        f"replaced cluster {newest.cluster}, so {RISK}"
        for other in current
        if other.last != newest.last
    ]

    # Only the restored timeline and its successors grant access.
    successors = [] if newest is own else [each for each in later if each.is_successor]
    continued = _continued(own.last, successors)
    known = at_point.keys() | newest.last.keys()
    granted = {name: record for name, record in continued.items() if name in known}

    # Every relative can take it away.
    revocations = _all_revocations(relatives)
    latest = saved(granted | revocations)
    old = saved(at_point | revocations | _issuer_revocations(at_point, latest))
    blocks = _standing_blocks(relatives, newest)

    if granted != continued or latest != saved(newest.last | revocations):
        warnings.append(
            f"cluster {newest.cluster} has replaced cluster {own.cluster}, but did not "
            "begin with its last users and tokens; check 'token list' and 'user list'"
        )
    nodes = {name: each for name, each in continued.items() if name.startswith(REMOVED_NODE)}
    old, latest = _with_blocks(old | nodes, blocks), _with_blocks(latest | nodes, blocks)
    return AccessChoice(at_point, old, latest, newest.cluster, warnings)


def chosen_for(timeline: str, latest: Records | None = None) -> bytes:
    """Return the value of ``CHOSEN_FOR`` for a cluster with these latest records, or old ones."""
    fields = {"cluster": short_id(cluster_of(timeline))}
    if latest is not None:
        pairs = sorted((name.hex(), record.hex()) for name, record in latest.items())
        fields["latest"] = hashlib.sha256(json.dumps(pairs).encode()).hexdigest()
    return json.dumps(fields).encode()


def saved(records: Records) -> Records:
    """Return the records that a restore passes on. An empty record is a deleted one."""
    unsaved = UNSAVED_ACCESS_PREFIX.removeprefix(ACCESS_PREFIX), CHOSEN_FOR
    return {name: each for name, each in records.items() if each and not name.startswith(unsaved)}


def changes_between(first: Records, last: Records) -> Records:
    """Return the changes that lead from ``first`` to ``last``."""
    return {name: last.get(name, b"") for name, _ in first.items() ^ last.items()}


def _continued(records: Records, successors: Iterable[Timeline]) -> Records:
    """Return the records after the changes of each successor."""
    for each in successors:
        choices = chosen_for(each.cluster), chosen_for(each.cluster, records)
        if each.first.get(CHOSEN_FOR) in choices or not each.has_start:
            records = each.last
        else:
            records = saved(records | changes_between(each.first, each.last))
    return records


def _all_revocations(timelines: Sequence[Timeline]) -> Records:
    """Return the changes that revoke each token and certificate that a timeline has revoked."""
    changes: Records = {}
    for each in timelines:
        changes |= _revocations(each.first, each.last)
    return changes | _last_removals(each.last for each in timelines)


def _revocations(first: Records, last: Records) -> Records:
    """Return the changes that revoke the tokens which one timeline has lost."""
    changes = {name: b"" for name in first.keys() - last.keys() if name.startswith(TOKEN)}
    for name, record in last.items():
        token = TOKEN + name.removeprefix(ENTERED)
        if name.startswith(ENTERED) and token not in last:
            changes |= {token: b"", name: record}  # or a node would register the token again
    return changes


def _standing_blocks(timelines: Iterable[Timeline], newest: Timeline) -> Records:
    """Return the records of the blocked names, except those that ``newest`` has unblocked."""
    final, blocks = Accounts.load(0, newest.last), {}
    for each in timelines:
        accounts = Accounts.load(0, each.last)
        for name in accounts.blocked_names():
            if final.is_blocked(name) or final.removed_ms(name) < accounts.removed_ms(name):
                blocks[BLOCKED + name.encode()] = each.last[BLOCKED + name.encode()]
    return blocks


def _with_blocks(records: Records, blocks: Records) -> Records:
    """Block the names. A block has a user's identity, which may differ in these records."""
    accounts = Accounts.load(0, records)
    users = {USER + name.removeprefix(BLOCKED) for name in blocks} & records.keys()
    return blocks | records | accounts.block_changes(dict.fromkeys(users, b""))


def _issuer_revocations(at_point: Records, latest: Records) -> Records:
    """Return the changes that remove each issuer whose old keys may no longer be trusted.

    Its latest keys cannot take their place, because they may be an intruder's.
    """
    later = Accounts.load(0, latest).issuers
    changes: Records = {}
    for name, issuer in Accounts.load(0, at_point).issuers.items():
        if name not in later or any(k not in later[name].pinned_keys for k in issuer.pinned_keys):
            changes |= issuer_removal(issuer)
    return changes


def _last_removals(timelines: Iterable[Records]) -> Records:
    """Return the record of each user's last removal, which revokes the earlier certificates."""
    removals = sorted(
        (Accounts(records=records).removed_ms(name.removeprefix(REMOVED).decode()), name, record)
        for records in timelines
        for name, record in records.items()
        if name.startswith(REMOVED)
    )
    return {name: record for _, name, record in removals}

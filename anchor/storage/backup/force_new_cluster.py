"""The first log entries of a cluster that was restored from a backup or recovered."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from anchor.fsm import BumpRevision, encode_batch, encode_command, revision_by_clock
from anchor.raft import Entry, EntryKind
from anchor.settings import HISTORY_PROTOCOL

if TYPE_CHECKING:
    from anchor.raft import Configuration

_ORIGIN = 1  # of their batch; nodes choose random 64-bit origins


def new_cluster_entries(last_index: int, term: int, configuration: Configuration) -> list[Entry]:
    """Return the new configuration, and a command that bumps the revision past any seen before.

    If the protocol has no revisions yet, the batch is empty. It still has an origin, so that the
    state is not mistaken for a new one when revisions are enabled
    (:mod:`anchor.fsm.mvcc.revision_bump` explains why that matters).
    """
    commands = []
    if configuration.protocol_version >= HISTORY_PROTOCOL:
        commands = [encode_command(BumpRevision(revision_by_clock(time.time())))]
    batch = encode_batch(_ORIGIN, last_index + 2, commands)
    return [
        Entry(last_index + 1, term, EntryKind.CONFIGURATION, configuration.encode()),
        Entry(last_index + 2, term, EntryKind.COMMAND, batch),
    ]

"""The entries with which a cluster goes on that goes back in time: from a backup, or a survivor."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from anchor.fsm import BumpRevision, encode_batch, encode_command, revision_by_clock
from anchor.raft import Entry, EntryKind
from anchor.settings import HISTORY_PROTOCOL

if TYPE_CHECKING:
    from anchor.raft import Configuration

_ORIGIN = 1  # of their batches; a node draws its own from 64 bits


def entries_to_go_on(last_index: int, term: int, configuration: Configuration) -> list[Entry]:
    """Give them: who the members are now; then that revisions go on where nobody has seen any.

    Members that know no revisions yet get a batch in which nothing is done. It has an origin: so
    the state does not take itself for a new one when they begin to count (:mod:`anchor.fsm.mvcc.revision_bump`
    says why that matters).
    """
    commands = []
    if configuration.protocol_version >= HISTORY_PROTOCOL:
        commands = [encode_command(BumpRevision(revision_by_clock(time.time())))]
    batch = encode_batch(_ORIGIN, last_index + 2, commands)
    return [
        Entry(last_index + 1, term, EntryKind.CONFIGURATION, configuration.encode()),
        Entry(last_index + 2, term, EntryKind.COMMAND, batch),
    ]

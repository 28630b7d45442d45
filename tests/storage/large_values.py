"""A log that overwrites large values, and a check of whatever a crash has left of it."""

from __future__ import annotations

from dataclasses import replace
from random import Random

from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.fsm import Compact, StateMachine, Write
from anchor.fsm.bodies import BODY_PREFIX, MIN_SEPARATED_BYTES
from anchor.raft import Entry
from anchor.storage import DataDirectory, rocks
from anchor.storage.state import blobs
from anchor.storage.state.blobs import GarbagePolicy
from tests.support.fsm.entries import entry_of
from tests.support.fsm.separation import misplaced_bodies
from tests.support.storage.builders import configuration

KEYS, KEPT_REVISIONS = 7, 3


def key_at(index: int) -> bytes:
    """Return the key that an entry writes. Every fifth is written only once."""
    return b"%d" % (index % KEYS) if index % 5 else b"once%d" % index


def value_at(index: int) -> bytes:
    """Return the value that an entry writes."""
    return Random(index).randbytes(MIN_SEPARATED_BYTES + index)


def _entry(index: int) -> Entry:
    """Return an entry whose revision is its index."""
    compact = Compact(max(0, index - KEPT_REVISIONS))
    write = Write(key_at(index), value_at(index))
    return entry_of(index, write, compact, has_revisions=True)


def _replay(directory: DataDirectory) -> StateMachine:
    machine, log = StateMachine(directory.state), directory.log
    for index in range(machine.applied_index + 1, log.last_index() + 1):
        machine.apply(log.entries(index, index, 1))
    return machine


def overwrite(directory: DataDirectory, last_index: int) -> None:
    """Append, sync and apply the entries up to ``last_index``."""
    if directory.is_new:
        directory.bootstrap("c", replace(configuration(), protocol_version=NEWEST_PROTOCOL))
    log = directory.log
    log.append([_entry(index) for index in range(log.last_index() + 1, last_index + 1)])
    log.sync()
    _replay(directory)


def relocate(directory: DataDirectory) -> None:
    """Move the live values out of the blob files with garbage, of which there must be some."""
    state = directory.state
    state.flush()
    state.compact_references()
    files = GarbagePolicy().choose(state.blob_files())
    assert files
    blobs.relocate(state, files)


def check_values(directory: DataDirectory) -> None:
    """Replay the log, and check the values, their history, and that no body is lost or unused."""
    machine, state = _replay(directory), directory.state
    last_index = machine.applied_index
    for revision in range(max(2, last_index - KEPT_REVISIONS), last_index + 1):
        for key, index in {key_at(index): index for index in range(2, revision + 1)}.items():
            found = machine.get_as_of(key, revision)
            assert found is not None
            assert found.value == value_at(index), (key, revision)
    stored = dict(rocks.scan(state.family(), state.path, b""))
    stored.pop(BODY_PREFIX, None)
    assert misplaced_bodies(stored) == (set(), set())

"""The records of the ``stable`` column family, and their encoding.

=====================  =========================================================================
``identity``           JSON: directory format, the oldest version of anchor that reads it, node
                       id, incarnation, cluster id, and the optional fields of :class:`Identity`
``hard_state``         ``01``, term (8 bytes, big-endian), ``00`` or ``01`` and the vote's id
``compacted``          ``01``, index and term of the last entry dropped from the log's beginning
``snapshot``           ``01``, last included index and term, index of the configuration's entry,
                       the encoded configuration: the metadata of the newest snapshot
``generation``         ``01``, number of the live state generation
``configuration/``     + index: empty; marks a configuration entry at that index of the log
=====================  =========================================================================
"""

from __future__ import annotations

import json
import struct
from dataclasses import dataclass

from anchor.conventions.text import counted
from anchor.raft import Configuration, HardState, SnapshotMetadata

# One format number covers the whole directory: these records, the state's, entries, manifests and
# the sync mark. A directory starts with the first format, so that older releases can open it, and
# gets a later one when its cluster enables a protocol that needs it (anchor.storage.formats).
FIRST_FORMAT = 1
DIRECTORY_FORMAT = 4  # the newest that this version reads
FORMAT_NEEDS = "0.1.0"
RECORD_FORMAT = 1

IDENTITY = b"identity"
HARD_STATE = b"hard_state"
COMPACTED = b"compacted"
SNAPSHOT = b"snapshot"
GENERATION = b"generation"
CONFIGURATION_PREFIX = b"configuration/"

_HARD_STATE = struct.Struct(">BQ?")
_POSITION = struct.Struct(">BQQ")
_SNAPSHOT = struct.Struct(">BQQQ")
_GENERATION = struct.Struct(">BQ")


@dataclass(frozen=True, slots=True)
class Divergence:
    """A state that differed from other members' at an entry; from a majority's if outvoted."""

    index: int
    is_outvoted: bool

    def __str__(self) -> str:
        if self.is_outvoted:
            return f"what this node applied up to entry {self.index} differs from the majority"
        return f"no majority agrees on what was applied up to entry {self.index}"


@dataclass(frozen=True, slots=True)
class Identity:
    """The node and cluster that own a directory. ``cluster_id`` is empty until the node joins.

    ``incarnation`` is 63 random bits chosen when the directory was created. ``needs`` is the oldest
    version of anchor that reads this format. ``lost_state`` is set if the directory was rolled
    back, and describes for the operator what it lacks. ``succeeds`` is the cluster from whose data
    this one was restored or recovered. ``restored`` is true from ``snapshot restore`` until the
    cluster first has a second voter. ``divergence`` keeps the node from starting.
    """

    node_id: str
    incarnation: int
    cluster_id: str
    format_version: int = FIRST_FORMAT
    needs: str = FORMAT_NEEDS
    lost_state: str = ""
    succeeds: str = ""
    restored: bool = False
    divergence: Divergence | None = None


def encode_identity(identity: Identity) -> bytes:
    """Encode the identity record."""
    fields = {
        "format": identity.format_version,
        "needs": identity.needs,
        "node_id": identity.node_id,
        "incarnation": identity.incarnation,
        "cluster_id": identity.cluster_id,
    }
    if identity.lost_state:
        fields["forgotten"] = identity.lost_state
    if identity.succeeds:
        fields["succeeds"] = identity.succeeds
    if identity.restored:
        fields["restored"] = True
    if divergence := identity.divergence:
        fields["diverged"] = {"index": divergence.index, "outvoted": divergence.is_outvoted}
    return json.dumps(fields, sort_keys=True).encode()


def decode_identity(record: bytes) -> Identity:
    """Decode the identity record. Raises ValueError.

    For a newer format, only ``format_version`` and ``needs`` are meaningful.
    """
    try:
        fields = json.loads(record)
        diverged = fields.get("diverged")
        return Identity(
            str(fields.get("node_id", "")),
            int(fields.get("incarnation", 0)),
            str(fields.get("cluster_id", "")),
            int(fields["format"]),
            str(fields.get("needs", "")),
            str(fields.get("forgotten", "")),
            str(fields.get("succeeds", "")),
            bool(fields.get("restored", False)),
            Divergence(int(diverged["index"]), bool(diverged["outvoted"])) if diverged else None,
        )
    except (AttributeError, KeyError, OverflowError, RecursionError, TypeError) as error:
        raise ValueError(f"not an identity: {error}") from None


def encode_hard_state(hard_state: HardState) -> bytes:
    """Encode the hard state record."""
    vote = hard_state.voted_for
    header = _HARD_STATE.pack(RECORD_FORMAT, hard_state.term, vote is not None)
    return header + (vote or "").encode()


def decode_hard_state(record: bytes) -> HardState:
    """Decode the hard state record. Raises ValueError."""
    term, has_vote = _unpack(_HARD_STATE, record[: _HARD_STATE.size])
    vote = record[_HARD_STATE.size :].decode()
    if vote and not has_vote:
        raise ValueError("a candidate id without a vote")
    return HardState(term, vote if has_vote else None)


def encode_position(index: int, term: int) -> bytes:
    """Encode an entry's index and term."""
    return _POSITION.pack(RECORD_FORMAT, index, term)


def decode_position(record: bytes) -> tuple[int, int]:
    """Decode an index and term. Raises ValueError."""
    index, term = _unpack(_POSITION, record)
    return index, term


def encode_snapshot(snapshot: SnapshotMetadata) -> bytes:
    """Encode snapshot metadata."""
    header = _SNAPSHOT.pack(
        RECORD_FORMAT,
        snapshot.last_included_index,
        snapshot.last_included_term,
        snapshot.configuration_index,
    )
    return header + snapshot.configuration.encode()


def decode_snapshot(record: bytes) -> SnapshotMetadata:
    """Decode snapshot metadata. Raises ValueError."""
    index, term, configuration_index = _unpack(_SNAPSHOT, record[: _SNAPSHOT.size])
    configuration = Configuration.decode(record[_SNAPSHOT.size :])
    return SnapshotMetadata(index, term, configuration, configuration_index)


def encode_generation(generation: int) -> bytes:
    """Encode the live generation's number."""
    return _GENERATION.pack(RECORD_FORMAT, generation)


def decode_generation(record: bytes) -> int:
    """Decode the live generation's number. Raises ValueError."""
    (generation,) = _unpack(_GENERATION, record)
    return generation


def _unpack(layout: struct.Struct, record: bytes) -> tuple[int, ...]:
    """Unpack a record's fields after checking its format byte. Raises ValueError."""
    if len(record) != layout.size:
        raise ValueError(f"a record of {counted(len(record), 'byte')}, not {layout.size}")
    record_format, *fields = layout.unpack(record)
    if record_format != RECORD_FORMAT:
        raise ValueError(
            f"a record of format {record_format}; this version supports {RECORD_FORMAT}"
        )
    return tuple(fields)

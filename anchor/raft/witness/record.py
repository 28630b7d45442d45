"""The witness record, its encoding, and the rule by which it grants a vote."""

from __future__ import annotations

import json
import zlib
from dataclasses import asdict, dataclass, replace
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

FORMAT_VERSION = 1
MAX_NUMBER = 1 << 62  # for terms, indexes and versions


@dataclass(frozen=True, slots=True)
class WitnessRecord:
    """Everything that a witness stores. Each change increments ``version``.

    ``floor`` is a log term and index. ``holders`` has member IDs with their incarnations.
    ``is_fenced`` means that an operator has recovered the cluster from one member's data, so the
    record must never elect or support another leader.
    """

    witness_id: str
    cluster_id: str
    version: int = 1
    term: int = 0
    voted_for: str | None = None
    floor: tuple[int, int] = (0, 0)
    holders: tuple[tuple[str, int], ...] = ()
    is_fenced: bool = False

    @property
    def holder_ids(self) -> tuple[str, ...]:
        """The IDs of the holders."""
        return tuple(member_id for member_id, _ in self.holders)

    def grants_vote(
        self, term: int, candidate: str, last_entry: tuple[int, int], *, has_holder_vote: bool
    ) -> bool:
        """Return whether a candidate gets the vote. ``last_entry`` is a term and an index."""
        is_free = term > self.term or (term == self.term and self.voted_for in {None, candidate})
        return is_free and self.accepts_log(last_entry, has_holder_vote=has_holder_vote)

    def accepts_log(self, last_entry: tuple[int, int], *, has_holder_vote: bool) -> bool:
        """Return whether a log that ends at this term and index is recent enough for the vote.

        A candidate that is a holder itself has a holder's vote.
        """
        is_complete = has_holder_vote or not self.needs_holder_vote(last_entry[0])
        return last_entry >= self.floor and is_complete

    def needs_holder_vote(self, last_log_term: int) -> bool:
        """Return whether a log that ends in this term may lack entries that only holders have."""
        return bool(self.holders) and last_log_term <= self.floor[0]

    def with_vote(self, term: int, candidate: str) -> WitnessRecord:
        """Return the next record, with a vote."""
        return replace(self, version=self.version + 1, term=term, voted_for=candidate)

    def with_holders(
        self, term: int, floor_index: int, holders: Iterable[tuple[str, int]]
    ) -> WitnessRecord:
        """Return the next record, as the leader of ``term`` writes it."""
        return replace(
            self,
            version=self.version + 1,
            term=term,
            voted_for=self.voted_for if term == self.term else None,
            floor=(term, floor_index),
            holders=tuple(sorted(holders)),
        )

    def fenced(self) -> WitnessRecord:
        """Return the next record, which no member trusts any more."""
        return replace(self, version=self.version + 1, is_fenced=True)

    def precedes(self, seen: WitnessRecord) -> bool:
        """Return whether this record can follow ``seen`` only if the storage was rolled back."""
        if self.version <= seen.version:
            return self != seen
        return self.term < seen.term or self.floor < seen.floor

    def encode(self) -> bytes:
        """Return one line of JSON with a format version and a checksum."""
        content = asdict(self) | {"format_version": FORMAT_VERSION}
        return _to_json(content | {"checksum": zlib.crc32(_to_json(content))}) + b"\n"

    @classmethod
    def decode(cls, encoded: bytes) -> WitnessRecord:
        """Parse the output of ``encode``. Raises ValueError for anything else."""
        try:
            content = json.loads(encoded)
            if content.pop("checksum") != zlib.crc32(_to_json(content)):
                raise ValueError("its checksum is wrong")
            if content["format_version"] != FORMAT_VERSION:
                raise ValueError(f"its format {content['format_version']} is not supported")
            floor_term, floor_index = map(_number, content["floor"])
            return cls(
                _text(content["witness_id"]),
                _text(content["cluster_id"]),
                _number(content["version"]),
                _number(content["term"]),
                None if content["voted_for"] is None else _text(content["voted_for"]),
                (floor_term, floor_index),
                tuple((_text(name), _number(n, 1 << 64)) for name, n in content["holders"]),
                bool(content["is_fenced"]),
            )
        except (
            json.JSONDecodeError,
            UnicodeDecodeError,
            AttributeError,
            KeyError,
            TypeError,
            RecursionError,
        ):
            raise ValueError("it is not a witness record") from None


def _to_json(content: object) -> bytes:
    return json.dumps(content, sort_keys=True, separators=(",", ":")).encode()


def _text(value: object) -> str:
    if not isinstance(value, str):
        raise TypeError
    return value


def _number(value: object, limit: int = MAX_NUMBER) -> int:
    if type(value) is not int or not 0 <= value < limit:
        raise TypeError
    return value

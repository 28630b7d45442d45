"""Access records without a state machine."""

from dataclasses import dataclass, field


@dataclass
class Records:
    """A stand-in for the state machine's access records."""

    access_version: int = 0
    records: dict[bytes, bytes] = field(default_factory=dict)

    def access(self) -> dict[bytes, bytes]:
        return dict(self.records)

    def put(self, name: bytes, record: bytes) -> None:
        """Write one record."""
        self.records[name] = record
        self.access_version += 1

"""Draws the arguments of requests, from so few names that the requests meet each other."""

from __future__ import annotations

from random import Random

from anchor.fsm import prefix_end
from tests.random_states.thresholds import LARGE_VALUE_BYTES

BUSY_KEYS = (b"app/busy", b"jobs/busy")
CONTENDED_LOCK = b"admission"  # It sorts before the ranges that most writes delete.
DIRECTORIES = (b"app/", b"app/shards/", b"app/\xff/", b"jobs/", b"services/web/", b"rollouts/app/")
NARROW_USER, NARROW_PREFIXES = "narrow", ("app/", "services/")


class Arguments(Random):
    """A random generator that knows what the writes have created. Some of that is gone again."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.leases = [1]
        self.lock_keys = [b"app/leader/1"]
        self.revisions = [1]  # the compaction revision, and that after each later write

    def fork(self) -> Arguments:
        """Return an independent generator that knows the same."""
        other = Arguments(self.getrandbits(64))
        vars(other).update(vars(self))
        return other

    def pick(self, *options):
        """Return one option. Unlike in ``choice``, their number does not affect later draws."""
        return options[int(self.random() * len(options))]

    def some(self, **fields) -> dict:
        """Return about a third of the fields."""
        return {name: value for name, value in fields.items() if self.random() < 0.35}

    def unique(self) -> str:
        """Return a new name."""
        return self.randbytes(6).hex()

    def key(self) -> bytes:
        """Return a key, which need not exist."""
        usual = b"%s%d" % (self.pick(*DIRECTORIES), self.randrange(4))
        return self.pick(usual, usual, *BUSY_KEYS, self.lock_key())

    def prefix(self) -> bytes:
        """Return a prefix of few or many keys."""
        return self.pick(*DIRECTORIES, b"a", b"services/", self.key())

    def key_range(self) -> dict[str, bytes]:
        """Return etcd's fields for one key, a prefix, or all keys from one on."""
        prefix = self.prefix()
        end = self.pick(prefix_end(prefix), prefix_end(prefix), b"\0")
        return self.pick({"key": self.key()}, {"key": prefix, "range_end": end})

    def value(self) -> bytes:
        """Return an empty, small or large value. Some are instances of a service."""
        size = self.pick(0, 3, 3, LARGE_VALUE_BYTES - self.randrange(80), 12 * LARGE_VALUE_BYTES)
        return self.pick(self.randbytes(size), b"v" * size, b'{"Addr": "127.0.0.1:1"}')

    def lease(self) -> int:
        """Return the ID of a recent lease."""
        return self.pick(*self.leases[-6:])

    def lock_key(self) -> bytes:
        """Return a recent entry of a lock's queue."""
        return self.pick(*self.lock_keys[-6:])

    def lock_name(self) -> bytes:
        """Return the name of a recent lock, or of the one with many waiters."""
        return self.pick(CONTENDED_LOCK, self.lock_key().rpartition(b"/")[0])

    def revision(self) -> int:
        """Return a revision at or just before the end of a write, or anywhere in the history."""
        oldest, newest = self.revisions[0], self.revisions[-1]
        anywhere = oldest + int(self.random() * (newest - oldest))
        end = self.pick(*self.revisions)
        return max(1, self.pick(oldest, newest, anywhere, end, end) - self.pick(0, 0, 1))

    def range_request(self) -> dict:
        """Return the fields of a RangeRequest."""
        bound = f"{self.pick('min', 'max')}_{self.pick('mod', 'create')}_revision"
        options = self.some(
            limit=self.pick(1, 5, 500),
            sort_order=self.randrange(3),
            sort_target=self.randrange(5),
            serializable=True,
            **{self.pick("keys_only", "count_only"): True, bound: self.revision()},
        )
        revision = self.pick(0, -1, self.revision(), self.revision(), self.revision())
        return {**self.key_range(), "revision": revision, **options}

    def txn_request(self, *writes: dict) -> dict:
        """Return the fields of a TxnRequest with these operations between reads, maybe nested."""
        before, after = ({"request_range": self.range_request()} for _ in range(2))
        compare = {**self.key_range(), "target": self.randrange(5), "result": self.randrange(4)}
        fields = {"success": [before, *writes, after], "failure": [after]}
        fields |= self.some(compare=[compare])
        return self.pick(fields, fields, {"success": [{"request_txn": fields}]})

"""A state machine that applies random entries with every kind of command, as a leader would."""

from anchor.fsm import (
    LIMITS_GRACE_SUFFIX,
    CloseSession,
    Compact,
    Comparison,
    DeleteRange,
    IdempotencyKey,
    KeepAlive,
    Lifetime,
    LiveKeys,
    OpenSession,
    Put,
    Range,
    Relation,
    SetAccess,
    StateMachine,
    Target,
    Transaction,
    Write,
    clock_suffix,
    encode_author,
    encode_batch,
    encode_command,
    load_revocations,
    no_history_suffix,
    records_without_history,
    revisions_suffix,
    session_id,
)
from anchor.fsm.attribution import encode_authors
from anchor.fsm.encoding.batches import wall_suffix
from anchor.raft import Configuration, Entry, EntryKind, Member
from tests.support.fsm.stores import DictStore

KEYS = [b"%c/%d" % (letter, number) for letter in b"ab" for number in range(5)]
START_SECONDS = 1_700_000_000  # 2023-11-14T22:13:20Z


def backup_records(store):
    return dict(records_without_history(LiveKeys(store, load_revocations(store))))


class Original:
    """``seconds`` is the leader's wall clock, and ``clock_ms`` the state machine's."""

    def __init__(self, store=None, seconds=START_SECONDS):
        self.store = store or DictStore()
        self.machine = StateMachine(self.store)
        self.log = []
        self.term, self.clock_ms, self.seconds = 1, 1, seconds
        members = {"old": Member("old", "127.0.0.1:1")}
        configuration = Configuration(members, frozenset(members), protocol_version=5)
        self._append(EntryKind.CONFIGURATION, configuration.encode())
        self.execute(suffix=revisions_suffix(1) + LIMITS_GRACE_SUFFIX)

    def _append(self, kind, payload):
        self.log.append(Entry(self.machine.applied_index + 1, self.term, kind, payload))
        self.machine.apply(self.log[-1:])

    def execute(self, *commands, after_ms=1000, suffix=b"", origin=(0, 0), authors=("ann",)):
        self.clock_ms += after_ms
        self.seconds += after_ms / 1000
        tags = encode_authors([*map(encode_author, authors)]) if commands else b""
        batch = encode_batch(*origin, [*map(encode_command, commands)], tags)
        stamp = clock_suffix(self.clock_ms) + suffix + wall_suffix(self.seconds)
        self._append(EntryKind.COMMAND, batch + stamp)

    def step(self, rng, *, compacts=True):
        if rng.random() < 0.03:
            self.term += 1
            self._append(EntryKind.NOOP, b"")
        commands = [self._command(rng) for _ in range(rng.choice((0, 1, 1, 3, 6)))]
        if compacts and rng.random() < 0.2:
            commands.insert(rng.randint(0, len(commands)), self._compaction(rng))
        self.execute(
            *commands,
            after_ms=rng.choice((0, 125, 125, 500, 2500)),
            suffix=no_history_suffix() if compacts and rng.random() < 0.04 else b"",
            origin=(rng.randint(1, 2), max(1, len(self.log) - rng.choice((0, 0, 0, 0, 3)))),
            authors=[rng.choice(("ann", "bob")) for _ in commands],
        )
        if rng.random() < 0.3:
            self.machine.purge()

    def _compaction(self, rng):
        limits = rng.choice((Compact(kept_ms=3000, kept_revisions=5), Compact(kept_bytes=2000)))
        by_revision = Compact(max(0, self.machine.revision - rng.randint(0, 30)))
        # Limits without a revision come from a member that has not seen protocol 5 yet.
        return rng.choice((limits, self.machine.resolve_limits(limits), by_revision))

    def _command(self, rng):
        key, number, value = rng.choice(KEYS), rng.randint(1, 3), rng.randbytes(2)
        lease = Lifetime(session=session_id(number))
        old = Range(key, revision=max(1, self.machine.revision - rng.randint(0, 40)))
        exists = Comparison(b"a", Target.VERSION, Relation.GREATER, 0, b"b")
        name = rng.choice((b"user/x", b"~open/x", b"~logins"))
        commands = {
            OpenSession(rng.choice((1000, 2000)), 1 + rng.getrandbits(60), 10, number): 4,
            KeepAlive(number): 1,
            CloseSession(number): 1,
            Write(key, value): 3,
            Write(key, None): 1,
            Write(key, value, lifetime=lease): 4,
            Write(key, value, lifetime=Lifetime(1000)): 4,
            Write(key, value, dedup=IdempotencyKey(bytes([number]) * 16, 1)): 1,
            Transaction(success=tuple(Put(each, value, lease) for each in rng.sample(KEYS, 3))): 2,
            Transaction(success=(old, Put(key, value))): 3,
            Transaction((exists,), (Put(key, None),), (DeleteRange(key, b"b/3", 2),)): 1,
            SetAccess(self.machine.access_version, ((name, value),)): 1,
        }
        return rng.choices(list(commands), list(commands.values()))[0]

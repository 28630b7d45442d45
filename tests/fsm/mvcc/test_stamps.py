"""The time and author of revisions, and the lookup of a revision by time."""

import pytest

from anchor.fsm import (
    LIMITS_GRACE_SUFFIX,
    BumpRevision,
    CloseSession,
    Compact,
    Condition,
    IdempotencyKey,
    KeepAlive,
    Lifetime,
    MalformedPayloadError,
    MalformedStateError,
    OpenSession,
    Put,
    RevisionTimes,
    StateMachine,
    Transaction,
    Write,
    check_batch,
    clock_suffix,
    decode_batch,
    encode_author,
    encode_authors,
    encode_batch,
    encode_command,
    encode_put,
    no_history_suffix,
    revisions_suffix,
    session_id,
    wall_suffix,
)
from anchor.fsm.apply.batch import EntryKind
from anchor.fsm.attribution import Stamp, decode_author
from anchor.fsm.encoding.batches import MAX_WALL_US
from anchor.fsm.mvcc.records import Stamps, decode_changes, history_key
from tests.support.fsm.entries import entry
from tests.support.fsm.purging import purging_all_sessions
from tests.support.fsm.stores import DictStore, stamp_of

START = 1_800_000_000
HOUR, YEAR = 3600, 365 * 86_400


class Member:
    """A state machine whose leader has a wall clock. Times are in seconds since START."""

    def __init__(self, *, is_stamped=True):
        self.store = DictStore()
        self.machine = StateMachine(self.store)
        self.is_stamped = is_stamped
        self.now = self.offset = 0
        self.apply(suffix=revisions_suffix(2000))

    def apply(self, *commands, authors=(), suffix=b""):
        tags = encode_authors(
            [encode_author(*each.split(":")) if each else b"" for each in authors]
        )
        payload = encode_batch(0, 0, [*map(encode_command, commands)], tags)
        if authors:
            assert check_batch(payload) == len(commands)
        payload += clock_suffix(1 + int(self.now * 1000)) + suffix
        if self.is_stamped:
            payload += LIMITS_GRACE_SUFFIX + wall_suffix(START + self.now + self.offset)
        self.machine.apply([entry(self.machine.applied_index + 1, EntryKind.COMMAND, payload)])
        return self.machine.revision

    def write_at(self, now, count=1, suffix=b""):
        self.now = now
        return self.apply(*[Write(b"%d" % each, b"v") for each in range(count)], suffix=suffix)

    def stamps(self, after):
        revisions = range(after + 1, self.machine.revision + 1)
        return [stamp_of(self.store, each) for each in revisions]

    def authors(self, after):
        return [stamp.author for stamp in self.stamps(after)]

    def times(self, after):
        return [stamp.time_ms / 1000 - START for stamp in self.stamps(after)]

    def revision_times(self):
        leader_ms = (START + self.now + self.offset) * 1000
        return RevisionTimes(self.store, (START + self.now) * 1000, leader_now_ms=leader_ms)

    def at(self, *times):
        return [self.revision_times().revision_at((START + each) * 1000) for each in times]

    def range(self):
        revision_times = self.revision_times()
        return revision_times.oldest_ms / 1000 - START, revision_times.newest_ms / 1000 - START


def test_each_revision_has_the_author_and_message_of_its_command():
    member = Member()
    member.now = 5
    member.apply(Write(b"a", b"1"), Write(b"b", b"1"), authors=["ann:Größe"])
    member.apply(
        Write(b"a", b"2"), Write(b"b", None), Write(b"c", b""), authors=["bob", "", "cy:x"]
    )
    member.apply(Write(b"a", b"3"))
    time_ms = (START + 5) * 1000
    assert member.stamps(1) == [
        *[Stamp(time_ms, "ann", "Größe")] * 2,
        *(Stamp(time_ms, "bob"), Stamp(time_ms), Stamp(time_ms, "cy", "x"), Stamp(time_ms)),
    ]


def test_commands_that_change_nothing_do_not_shift_the_authors():
    member = Member()
    once = Write(b"once", b"v", None, IdempotencyKey(bytes(16), 1))
    before = member.apply(once)
    commands = {
        "missing": Write(b"missing", None),
        "put": Write(b"a", b"v"),
        "duplicate": once,
        "failed": Write(b"once", b"v", Condition(absent=True)),
        "second put": Write(b"b", b"v"),
        "renewal": KeepAlive(1, 1),
        "txn": Transaction((), (Put(b"c", b"v"), Put(b"d", b"v")), ()),
        "empty txn": Transaction((), (), ()),
        "delete": Write(b"once", None),
    }
    member.apply(*commands.values(), authors=[*commands])
    assert member.authors(before) == ["put", "second put", "txn", "delete"]


def test_a_large_entry_of_one_author_is_split_between_revisions(monkeypatch):
    monkeypatch.setattr("anchor.fsm.apply.history.RECORD_CHANGES", 2)
    member = Member()
    before = member.apply(*[Write(b"t%d" % n, b"", lifetime=Lifetime(1000)) for n in range(3)])
    member.now, member.offset = 5, HOUR
    txn = Transaction((), tuple(Put(b"p%d" % n, b"v") for n in range(3)), ())
    writes = [Write(b"%d" % n, b"v") for n in range(4)]
    last = member.apply(Write(b"missing", None), writes[0], txn, *writes[1:], authors=["ann"])
    records = [member.store.get(history_key(each)) for each in range(before + 1, last + 1)]
    sizes = [len(decode_changes(each)) for each in records if each]
    assert sum(sizes) == 10
    assert len(sizes) >= 4
    assert member.authors(before) == ["ttl"] * (last - before - 5) + ["ann"] * 5
    assert set(member.times(before)) == {HOUR + 5}
    assert member.at(4, HOUR + 5) == [before, last]


def test_a_batch_may_have_hundreds_of_authors():
    member, authors = Member(), [f"user{number}" for number in range(300)]
    member.apply(*[Write(each.encode(), b"v") for each in authors], authors=authors)
    assert member.authors(1) == authors


@pytest.fixture(params=["small", "large"])
def leased(request):
    """A member with a key on each of the leases 10 (one second) and 11 (one minute)."""
    member = Member()
    for number, ttl_ms in (10, 1000), (11, 60_000):
        put = Write(b"l%d" % number, b"v", lifetime=Lifetime(session=session_id(number, 7)))
        member.apply(OpenSession(ttl_ms, 7, 10, number), put)
    if request.param == "small":
        yield member
    else:
        with purging_all_sessions(max_skipped_keys=10):
            yield member


def test_expiry_is_attributed_to_the_lease_and_a_revocation_to_its_caller(leased):
    before = leased.apply(Write(b"ttl", b"v", lifetime=Lifetime(1000)))
    leased.now = 10
    commands = Write(b"x", None), Write(b"a", b"v"), CloseSession(11, 7), Write(b"b", b"v")
    leased.apply(*commands, authors=["idle", "ann", "bob", "cy"])
    assert leased.authors(before) == ["lease 000000000000000a", "ttl", "ann", "bob", "cy"]
    assert leased.times(before) == [10] * 5
    assert leased.at(9, 10) == [before, before + 5]


def test_revisions_from_before_the_upgrade_have_no_time_or_author():
    member = Member(is_stamped=False)
    member.write_at(1)
    old = member.write_at(2, count=2)
    assert member.at(2) == [None]
    assert member.revision_times().oldest_ms is None
    assert member.store.get(b"mapplied")[0] == 4
    member.is_stamped, member.now = True, 10
    member.apply()
    assert member.at(9, 10, 15) == [None, old, old]
    new = member.write_at(20)
    assert member.stamps(1) == [Stamp()] * 3 + [Stamp((START + 20) * 1000)]
    assert member.at(9, 15, 20) == [None, old, new]
    assert member.range() == (10, 20)


def test_a_time_gives_the_last_revision_up_to_it():
    member = Member()
    revisions = [member.write_at(10 * step, count=step % 3 + 1) for step in range(1, 30)]
    assert member.at(*range(10, 300, 10)) == member.at(*range(19, 300, 10)) == revisions
    assert member.at(-1, 0, 9) == [None, 1, 1]


def test_changes_within_one_millisecond_are_told_apart():
    member = Member()
    first, second = member.write_at(1.0002), member.write_at(1.0006)
    assert member.at(1.0004, 1.001) == [first, second]
    assert [stamp.time_ms for stamp in member.stamps(1)] == [START * 1000 + 1001] * 2


def test_a_small_backward_step_is_clamped():
    member = Member()
    member.write_at(10)
    member.offset = -0.75
    member.write_at(10.25)
    member.write_at(11)
    assert member.times(1) == [10, 10, 10.25]


@pytest.mark.parametrize("jump", [20 * YEAR, HOUR, -HOUR, -50 * YEAR])
def test_one_jump_does_not_distort_other_times(jump):
    member = Member()
    first, second = member.write_at(10), member.write_at(20)
    member.offset = jump
    wrong = member.write_at(30)
    member.write_at(40)
    assert member.at(15, 20) == [first, second]
    member.offset = 0
    third, fourth = member.write_at(50), member.write_at(60)
    assert member.times(1) == [10, 20, 30 + jump, 40 + jump, 50, 60]
    assert member.at(15, 25, 55, 65, 35 + jump) == [first, second, third, fourth, wrong]
    assert member.at(-1) == [None]
    assert member.range() == (0, 60)
    member.now = 2 * HOUR  # The store stays quiet while the clock passes the wrong times.
    assert member.at(HOUR + 35, 2 * HOUR) == [fourth, fourth]


def test_a_time_that_occurred_twice_means_the_later_occurrence():
    member = Member()
    first = member.write_at(10)
    member.write_at(50)
    member.offset = -30
    repeated = member.write_at(60)
    member.now = 100
    assert member.at(29, 30, 55) == [first, repeated, repeated]


def test_a_quiet_store_answers_for_the_time_since_its_compacted_change():
    member = Member()
    old = member.write_at(10)
    member.write_at(100 * HOUR)
    member.write_at(100 * HOUR + 1)
    member.apply(member.machine.resolve_limits(Compact(kept_ms=1000 * HOUR)))
    assert member.machine.compacted == old
    assert member.store.get(history_key(old)) is None
    assert member.at(9, 99 * HOUR) == [None, old]
    assert member.range() == (10, 100 * HOUR + 1)


def test_the_range_follows_compactions():
    member = Member()
    member.write_at(10)
    last = member.write_at(20, count=3)
    member.apply(Compact(last - 1))
    assert member.at(19, 20) == [None, last]
    member.offset = HOUR
    jumped = member.write_at(30)
    member.apply(Compact(last))
    assert member.at(19, 20, HOUR + 30) == [None, last, jumped]
    unkept = member.write_at(40, suffix=no_history_suffix())
    assert member.at(HOUR + 39, HOUR + 41) == [None, unkept]


def test_times_survive_a_restart_and_begin_anew_after_a_restore():
    member = Member()
    member.write_at(10)
    member.machine = StateMachine(member.store)
    member.offset = -0.5
    member.write_at(10)
    assert member.times(1) == [10, 10]
    bumped = member.apply(BumpRevision(10**9))
    assert member.at(10) == [None]
    member.write_at(20.5)
    assert member.at(19, 20) == [None, bumped + 1]


def test_the_size_of_the_history_includes_its_keys_and_tombstones():
    member = Member()
    before = member.machine.history_bytes()
    member.apply(Write(b"key", b"v"))
    member.apply(Write(b"key", None))
    added = [
        len(key) + 8 + len(record)
        for key, record in member.store.records.items()
        if key[:1] in b"dh" and key != history_key(1)
    ]
    assert member.machine.history_bytes() - before == sum(added)


@pytest.mark.parametrize(("seconds", "wall_us"), [(-5, 1), (0, 1), (1e15, MAX_WALL_US)])
def test_any_clock_gives_a_valid_stamp(seconds, wall_us):
    assert decode_batch(wall_suffix(seconds)).wall_us == wall_us


def test_a_long_message_is_rejected_and_a_long_author_truncated():
    with pytest.raises(ValueError, match="1026 bytes"):
        encode_author("ann", "é" * 513)
    assert decode_author(encode_author("a" * 2000, "é" * 512)) == ("a" * 1024, "é" * 512)


TWO = encode_authors([encode_author("a"), encode_author("b")])
MANY = encode_authors([encode_author(str(number)) for number in range(300)])


@pytest.mark.parametrize(
    "authors",
    [
        b"\0",
        encode_author("ann")[:-1],
        encode_author("ann") + b"x",
        b"\0\0\x08\0" + bytes(2048),
        b"\xff\xff",
        TWO[:-1],
        TWO[:-1] + b"\2",
        MANY[:-1],
    ],
    ids=range(8),
)
def test_a_forwarded_batch_with_invalid_authors_is_rejected(authors):
    with pytest.raises(MalformedPayloadError, match="author"):
        check_batch(encode_batch(1, 1, [encode_put(b"a", b""), encode_put(b"b", b"")], authors))


def test_only_the_leader_dates_a_batch():
    with pytest.raises(MalformedPayloadError, match="only the leader"):
        check_batch(encode_batch(1, 1, []) + wall_suffix(START))


def test_a_damaged_trailer_is_an_error():
    member = Member()
    record = member.store.get(history_key(member.apply(Write(b"a", b"v"), authors=["ann"])))
    with pytest.raises(MalformedStateError):
        decode_changes(record[:-1])
    with pytest.raises(MalformedStateError):
        Stamps(record[-10:], 2)
    with pytest.raises(MalformedStateError):
        Stamps(record.replace(b"\0\3\0\0ann", b"\0\4\0\0ann"), 2)


def test_a_state_without_revisions_has_no_time():
    machine = StateMachine(DictStore())
    machine.apply([entry(1, EntryKind.COMMAND, wall_suffix(START))])
    assert machine.time_us == 0

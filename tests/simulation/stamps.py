"""Computes the time and author of every revision from the log, and checks the nodes' histories.

Each write's message is its key, which shows whether authors stay with their commands on the way.
"""

import random
from itertools import takewhile

from anchor.fsm import RevisionTimes, Write, encode_author
from anchor.fsm.attribution import Stamp, decode_author, decode_authors
from anchor.fsm.encoding.records import APPLIED_KEY, encode_applied
from tests.support.fsm.stores import stamp_of
from tests.support.raft.invariants import require

SECOND_US = 1_000_000


def author_of(node_id, key):
    return encode_author(node_id, (key or b"").decode(errors="replace"))


class StampModel:
    """The expected stamps of one run, by revision."""

    def __init__(self, model):
        self.stamps = {}
        self._model = model
        self._times_us = {}  # by revision
        self._time_us = self._revision = 0
        self._rng = random.Random(0)

    def begin(self, batch):
        self._batch, self._revision = batch, self._model.revision
        if batch.wall_us and self._revision and not self._time_us:
            self._time_us = self._times_us[self._revision] = batch.wall_us

    def record_expiries(self):
        changes = reversed(self._model.changes)
        for revision, _, _, before in takewhile(lambda each: each[0] > self._revision, changes):
            session = before.expiry.session
            self._record(revision, f"lease {session[:8].hex()}" if session else "ttl", "")
        self._revision = self._model.revision

    def record_command(self, position, command):
        tags, positions = decode_authors(self._batch.authors)
        author, message = decode_author(tags[positions[position] if positions else 0])
        if author and isinstance(command, Write):
            key = command.key.decode(errors="replace")
            require(message == key, "author of another command", key, message)
        if self._model.revision > self._revision:
            self._revision = self._model.revision
            self._record(self._revision, author, message)

    def _record(self, revision, author, message):
        wall_us = self._batch.wall_us
        if wall_us and not 0 < self._time_us - wall_us <= SECOND_US:
            self._time_us = wall_us
        if self._time_us:
            self._times_us[revision] = self._time_us
            self.stamps[revision] = Stamp((self._time_us + 999) // 1000, author, message)

    def check(self, node_id, machine):
        """Check the stamp of a random revision, and the lookup of its time."""
        if machine.compacted == machine.revision:
            return
        revision = self._rng.randint(machine.compacted + 1, machine.revision)
        store = AppliedView(machine)
        actual = stamp_of(store, revision)
        expected = self.stamps.get(revision, Stamp())
        require(actual == expected, "wrong stamp", node_id, revision, actual, expected)
        if expected.time_ms is None:
            return
        # The result is the last revision with that time, unless the clock showed it again later.
        time_us = self._times_us[revision]
        found = RevisionTimes(store, 0).revision_at(time_us / 1000)
        is_plausible = found is not None and found >= revision and self._times_us[found] <= time_us
        is_last = is_plausible and (
            found == machine.revision or self._times_us[found + 1] != self._times_us[found]
        )
        later = [self._times_us[each] for each in range(revision + 1, machine.revision + 1)]
        if all(each >= time_us for each in later):
            is_last &= found == revision + later.count(time_us)
        require(is_last, "wrong revision at a time", node_id, revision, time_us, found)


class AppliedView:
    """A machine's state, without the flush that would change what a crash loses."""

    def __init__(self, machine):
        self._machine = machine
        self.iterate = machine._live.iterate

    def get(self, key):
        is_applied = key == APPLIED_KEY
        return (
            encode_applied(self._machine._applied) if is_applied else self._machine._live.get(key)
        )

"""A node without ``--backup-recipient`` encrypts while another member has it, and never stops."""

from __future__ import annotations

import random
from types import SimpleNamespace

import pytest

from anchor.backup.scheduled.encryption import (
    DOCTOR_SECONDS,
    MAX_FIRST_POLLS,
    Encryption,
    record_recipients,
)
from anchor.backup.scheduled.failures import BackupFailures
from anchor.backup.scheduled.host import BackupOptions
from anchor.node.events import Events
from anchor.node.inspection import UNREACHABLE, UNSUPPORTED, Report
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled

KEYS, NEW_KEYS = ("age1a", "age1b"), ("age1c",)


class World:
    """Members that ask each other. Those in ``old`` run 0.12.0."""

    def __init__(self, path, **flags):
        self.path, self.now = path, 0.0
        self.members, self.down, self.old = {}, set(), set()
        self.flags, self.failures, self.events = {}, {}, Events()
        self.doctor_calls = 0
        for node_id, recipients in flags.items():
            self.start(node_id, recipients)

    def start(self, node_id, recipients=()):
        (path := self.path / node_id).mkdir(exist_ok=True)
        host = SimpleNamespace(
            backups=BackupOptions(self.path, recipients=recipients),
            directory=SimpleNamespace(path=path),
            raft=SimpleNamespace(id=node_id, configuration=self),
            events=self.events,
        )
        self.flags[node_id] = recipients
        self.failures[node_id] = failures = BackupFailures(self.events, "the location")
        self.members[node_id] = node = Encryption(host, failures, self.collect, lambda: self.now)
        self.down.discard(node_id)
        if recipients:
            node.run()
        return node

    def collect(self, topic, *_, only=""):
        return [self._report(i, topic) for i in sorted(self.members) if only in {"", i}]

    def _report(self, node_id, topic):
        if node_id in self.down:
            return Report(node_id, None, UNREACHABLE)
        if topic == "doctor":
            self.doctor_calls += 1
            flags = {"backup-recipient": ",".join(self.flags[node_id])}
            return Report(node_id, {"launch": {"settings": flags if self.flags[node_id] else {}}})
        if node_id in self.old:
            return Report(node_id, None, UNSUPPORTED)
        return Report(node_id, self.members[node_id].report())

    def choice(self, node_id):
        """Return a node's recipients after a poll, or None if it may not write yet."""
        node = self.members[node_id]
        node.poll()
        return node.recipients if node.is_decided else None


def test_node_without_the_flag_uses_another_members_keys_and_says_so_once(tmp_path):
    world = World(tmp_path, n1=(), n2=(), n3=KEYS)
    assert not world.members["n1"].is_decided
    assert world.choice("n1") == world.choice("n1") == KEYS
    (event,) = world.events.after(0)
    assert "lacks --backup-recipient, so it uses the recipients of n3" in event.message
    assert world.failures["n1"].current == {"encryption": event.message}


def test_keys_outlast_the_members_downtime_and_a_restart_but_not_its_removal(tmp_path):
    world = World(tmp_path, n1=(), n2=KEYS)
    world.choice("n1")
    world.down.add("n2")
    world.start("n1")
    assert world.choice("n1") == KEYS
    del world.members["n2"]
    assert world.choice("n1") == ()
    assert "new backups are unencrypted" in world.events.after(0)[-1].message
    assert not world.failures["n1"].current


def test_member_that_is_up_is_preferred(tmp_path):
    world = World(tmp_path, n1=(), n2=KEYS, n3=KEYS)
    world.choice("n1")
    world.down.add("n2")
    world.start("n3", NEW_KEYS)
    assert world.choice("n1") == NEW_KEYS


def test_silent_member_delays_unencrypted_backups_only_briefly(tmp_path):
    world = World(tmp_path, n1=(), n2=(), n3=KEYS)
    world.down.add("n3")
    choices = [world.choice("n1") for _ in range(MAX_FIRST_POLLS)]
    assert choices == [*[None] * (MAX_FIRST_POLLS - 1), ()]
    world.down.clear()
    assert world.choice("n1") == KEYS


def test_node_decides_nothing_before_it_is_a_member(tmp_path):
    world = World(tmp_path, n1=())
    node = world.members.pop("n1")
    for _ in range(MAX_FIRST_POLLS):
        node.poll()
    assert not node.is_decided


def test_member_of_the_last_release_is_asked_for_its_flags_rarely(tmp_path):
    world = World(tmp_path, n1=(), n2=KEYS)
    world.old.add("n2")
    assert world.choice("n1") == world.choice("n1") == KEYS
    assert world.doctor_calls == 1
    world.start("n2")
    world.now += DOCTOR_SECONDS
    assert world.choice("n1") == ()


@pytest.mark.parametrize("end", ["confirmation", "own flag", "another member's flag"])
def test_keys_of_a_restored_backup_count_like_the_flag_until(tmp_path, end):
    world = World(tmp_path, n1=(), n2=())
    record_recipients(tmp_path / "n1", {"n1": KEYS})
    world.start("n1")
    assert world.choice("n1") == world.choice("n2") == KEYS
    assert "run 'backup confirm'" in world.failures["n1"].current["encryption"]
    if end == "confirmation":
        assert [world.members[each].confirm() for each in ("n1", "n2")] == [True, False]
    elif end == "own flag":
        world.start("n1", NEW_KEYS)
    else:
        world.start("n2", NEW_KEYS)
        assert world.choice("n1") == NEW_KEYS
        world.start("n2")
    world.start("n1")
    assert world.choice("n1") == world.choice("n2") == ()


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(10)))
def test_nodes_encrypt_exactly_while_a_member_has_the_flag(tmp_path, seed):
    """Members restart with other flags, fail and leave. Each node polls after each event."""
    rng = random.Random(seed)
    world = World(tmp_path, **dict.fromkeys(("n1", "n2", "n3", "n4"), KEYS))
    seen = {}  # by node without the flag: the members' flags when both were last up
    for _ in range(40):
        node_id, event = rng.choice(sorted(world.members)), rng.random()
        if event < 0.7:
            world.start(node_id, rng.choice([(), (), (), KEYS, NEW_KEYS]))
        elif event < 0.95:
            world.down.add(node_id)
        elif len(world.members) > 2:
            del world.members[node_id]
        up = {i: world.flags[i] for i in sorted(world.members.keys() - world.down)}
        for each, flag in up.items():
            seen[each] = {} if flag else seen.get(each, {}) | up
            if not flag:
                choices = [world.choice(each) for _ in range(MAX_FIRST_POLLS)]
                known = [keys for i, keys in seen[each].items() if i in world.members]
                allowed = {*filter(None, up.values())} or {*filter(None, known)} or {()}
                assert choices[-1] in allowed
                assert {*choices} <= {None, choices[-1]}

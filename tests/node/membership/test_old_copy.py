"""Detecting a data directory that was rolled back, and rejoining with it."""

from __future__ import annotations

from contextlib import closing, contextmanager
from types import SimpleNamespace
from typing import TYPE_CHECKING

import gevent
import pytest

from anchor.node.bootstrap import stale_directory
from anchor.node.bootstrap.stale_directory import (
    StaleDirectoryMonitor,
    check_directory,
    describe_lost_state,
    identify_all,
    peer_addresses,
    warn_about_lost_entries,
)
from anchor.node.events import Events
from anchor.raft import AckedState, Configuration, Entry, EntryKind, HardState, Member
from anchor.settings import Settings
from anchor.storage import DataDirectory, StorageError
from anchor.transport import Identification, Unreachable
from tests.storage.building import entries

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

TERM, LAST_INDEX = 3, 10


def says(member_id: str, remembered: AckedState) -> Identification:
    """Return a member's response with what it has recorded about the caller."""
    return Identification(member_id, 1, "c", f"{member_id}:1", "", "", remembered=remembered)


class Others:
    """The other members' responses by address. Records which addresses were queried."""

    def __init__(self, **remembered: AckedState) -> None:
        self.remembered = {f"{i}:1": says(i, what) for i, what in remembered.items()}
        self.asked: list[str] = []

    def identify(self, address: str, timeout_seconds: float) -> Identification:
        assert timeout_seconds > 0
        self.asked.append(address)
        if address not in self.remembered:
            raise Unreachable(address)
        return self.remembered[address]


def members(incarnation: int) -> Configuration:
    """Return a configuration of n1 with this incarnation, n2 and n3."""
    known = {i: Member(i, f"{i}:1", incarnation=1) for i in ("n2", "n3")}
    known["n1"] = Member("n1", "n1:1", incarnation=incarnation)
    return Configuration(known, frozenset(known))


@contextmanager
def directory_of_a_member(path: Path) -> Iterator[DataDirectory]:
    """Open the directory of n1, a member with a short log."""
    with closing(DataDirectory.open(path, "n1")) as directory:
        if not directory.log.last_index():
            first = members(directory.identity.incarnation)
            log = [Entry(1, 1, EntryKind.CONFIGURATION, first.encode()), *entries(2, LAST_INDEX)]
            directory.log.append(log, HardState(TERM))
            directory.set_cluster_id("c")
        yield directory


def settings(path: Path, *, replace: bool = False) -> Settings:
    """Return the settings of n1."""
    return Settings("n1", 1, path, advertise="n1:1", peers=("n2:1",), replace=replace)


HAD_MORE = AckedState(TERM, LAST_INDEX + 2, LAST_INDEX + 1)


def test_who_has_all_that_others_remember_starts(tmp_path: Path) -> None:
    others = Others(n2=AckedState(TERM, LAST_INDEX, LAST_INDEX))
    with directory_of_a_member(tmp_path / "d") as directory:
        before = directory.identity
        check_directory(directory, settings(tmp_path), others.identify)
        assert directory.identity == before
    assert sorted(others.asked) == ["n2:1", "n3:1"]


def test_an_older_copy_is_refused_now_and_at_each_later_start(tmp_path: Path) -> None:
    """Later starts read the reason from the disk."""
    with directory_of_a_member(tmp_path / "d") as directory:
        before = directory.identity
        with pytest.raises(StorageError) as refused:
            check_directory(directory, settings(tmp_path), Others(n3=HAD_MORE).identify)
    line = str(refused.value)
    assert "n3 recorded that n1 had entry 12, but its log ends at 10" in line
    assert line.endswith("Start it once with --replace --peers n2:1")  # the configured peers
    assert "\n" not in line
    with directory_of_a_member(tmp_path / "d") as directory:
        assert directory.identity.incarnation != before.incarnation
        assert directory.identity.cluster_id == before.cluster_id
        nobody = Others()
        with pytest.raises(StorageError) as refused:
            check_directory(directory, settings(tmp_path), nobody.identify)
        assert str(refused.value) == line
        assert nobody.asked == []


def test_an_older_copy_may_take_its_members_place_if_told_to(tmp_path: Path) -> None:
    with directory_of_a_member(tmp_path / "d") as directory:
        before = directory.identity.incarnation
        check_directory(directory, settings(tmp_path, replace=True), Others(n2=HAD_MORE).identify)
        identity = directory.identity
        assert identity.forgotten
        assert identity.incarnation != before
        let_in = Entry(11, TERM, EntryKind.CONFIGURATION, members(identity.incarnation).encode())
        directory.log.append([let_in])
        directory.log.sync()
        check_directory(directory, settings(tmp_path), Others().identify)
        assert not directory.identity.forgotten
        directory.log.sync()
    with directory_of_a_member(tmp_path / "d") as directory:
        assert directory.identity.incarnation == identity.incarnation
        assert not directory.identity.forgotten


def test_a_copy_from_before_it_belonged_to_a_cluster_is_found_out(tmp_path: Path) -> None:
    others = Others(n2=HAD_MORE)
    with (
        closing(DataDirectory.open(tmp_path / "d", "n1")) as directory,
        pytest.raises(StorageError, match="its log ends at 0"),
    ):
        check_directory(directory, settings(tmp_path), others.identify)


def test_a_running_node_is_told_by_who_was_away(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The directory gets its new incarnation before the node stops."""
    monkeypatch.setattr(stale_directory, "FIRST_PAUSE_SECONDS", 0.001)
    others, told = Others(n2=AckedState(TERM, LAST_INDEX)), []
    with directory_of_a_member(tmp_path / "d") as directory:
        incarnation = directory.identity.incarnation
        raft = SimpleNamespace(
            id="n1", term=TERM, last_log_index=LAST_INDEX, configuration=members(incarnation)
        )
        parts = SimpleNamespace(
            raft=raft,
            transport=others,
            directory=directory,
            itself=Member("n1", "n1:1", incarnation=incarnation),
            peers=(),
        )
        watch = StaleDirectoryMonitor(parts, lambda why: told.append((why, directory.identity)))  # type: ignore[arg-type]
        running = gevent.spawn(watch.run)
        with gevent.Timeout(5):
            while len(others.asked) < 4:
                gevent.sleep(0.001)
            assert not told
            others.remembered["n3:1"] = says("n3", HAD_MORE)
            running.join()
    ((why, identity),) = told
    assert "n3 recorded that n1 had entry 12" in why
    assert why.endswith("--peers n2:1,n3:1")  # no peers were configured
    assert identity.incarnation != incarnation


def test_a_leader_says_whose_disk_has_forgotten_something(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """This covers older versions and resumed VMs, which do not check at start-up."""
    denied = {"n2": 12}
    core, events = SimpleNamespace(take_lost_indexes=lambda: denied), Events()
    warn_about_lost_entries(core, events)  # type: ignore[arg-type]  # a sufficient fake
    (event,) = events.after(0)
    assert "n2 has lost entry 12, which it had acknowledged" in event.message
    assert event.message in caplog.text


def test_a_forgotten_term_is_said_to_be_one() -> None:
    """The log is complete, but a vote may be lost."""
    answers = [says("n2", AckedState()), says("n3", AckedState(term=9))]
    assert describe_lost_state(answers, "n1", 7, 5) == (
        "n3 recorded n1 in term 9, but the last term on its disk is 7"
    )
    assert describe_lost_state(answers, "n1", 9, 0) == ""


def test_who_answers_too_late_is_not_waited_for() -> None:

    def identify(address: str, timeout_seconds: float) -> Identification:
        gevent.sleep(0 if address == "n2:1" else 100 * timeout_seconds)
        return says("n2", HAD_MORE)

    assert [each.member_id for each in identify_all(identify, ["n2:1", "n3:1"], 0.05)] == ["n2"]


def test_all_others_are_asked_and_nobody_twice() -> None:
    assert peer_addresses(members(1), "n1:1", ("n2:1", "n9:1", "n1:1")) == ["n2:1", "n3:1", "n9:1"]
    assert peer_addresses(Configuration(), "n1:1", ()) == []

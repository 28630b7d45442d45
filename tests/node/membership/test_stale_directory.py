"""Detecting a data directory that was rolled back, and rejoining with it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from types import SimpleNamespace

import gevent
import pytest

from anchor.node.events import Events
from anchor.node.membership import stale_directory
from anchor.node.membership.stale_directory import (
    StaleDirectoryMonitor,
    check_directory,
    describe_lost_state,
    identify_all,
    peer_addresses,
    warn_about_lost_entries,
)
from anchor.raft import AckedState, Configuration, Entry, EntryKind, HardState, Member
from anchor.settings import Settings
from anchor.storage import DataDirectory, StorageError
from anchor.transport import Identification, Unreachable
from tests.support.storage.builders import entries
from tests.support.waiting import run_until

TERM, LAST_INDEX = 3, 10


def response_of(member_id: str, remembered: AckedState) -> Identification:
    """Return a member's response with what it has recorded about the caller."""
    return Identification(member_id, 1, "c", f"{member_id}:1", "", "", remembered=remembered)


class Peers:
    """The other members' responses by address. Records which addresses were queried."""

    def __init__(self, **remembered: AckedState) -> None:
        self.responses = {f"{i}:1": response_of(i, acked) for i, acked in remembered.items()}
        self.queried: list[str] = []

    def identify(self, address: str, timeout_seconds: float) -> Identification:
        assert timeout_seconds > 0
        self.queried.append(address)
        if address not in self.responses:
            raise Unreachable(address)
        return self.responses[address]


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


def test_up_to_date_directory_starts_although_a_peer_is_down(tmp_path: Path) -> None:
    others = Peers(n2=AckedState(TERM, LAST_INDEX, LAST_INDEX))
    with directory_of_a_member(tmp_path / "d") as directory:
        before = directory.identity
        check_directory(directory, settings(tmp_path), others.identify)
        assert directory.identity == before
    assert sorted(others.queried) == ["n2:1", "n3:1"]


def test_stale_directory_is_rejected_now_and_at_every_later_start(tmp_path: Path) -> None:
    """Later starts read the reason from the disk."""
    with directory_of_a_member(tmp_path / "d") as directory:
        before = directory.identity
        with pytest.raises(StorageError) as caught:
            check_directory(directory, settings(tmp_path), Peers(n3=HAD_MORE).identify)
    line = str(caught.value)
    assert "n3 recorded that n1 had entry 12, but its log ends at 10" in line
    assert line.endswith("Start it once with --replace --peers n2:1")  # the configured peers
    assert "\n" not in line
    with directory_of_a_member(tmp_path / "d") as directory:
        assert directory.identity.incarnation != before.incarnation
        assert directory.identity.cluster_id == before.cluster_id
        no_peers = Peers()
        with pytest.raises(StorageError) as caught:
            check_directory(directory, settings(tmp_path), no_peers.identify)
        assert str(caught.value) == line
        assert no_peers.queried == []


def test_stale_directory_rejoins_with_replace_under_a_new_incarnation(tmp_path: Path) -> None:
    with directory_of_a_member(tmp_path / "d") as directory:
        before = directory.identity.incarnation
        check_directory(directory, settings(tmp_path, replace=True), Peers(n2=HAD_MORE).identify)
        identity = directory.identity
        assert identity.lost_state
        assert identity.incarnation != before
        rejoined = Entry(11, TERM, EntryKind.CONFIGURATION, members(identity.incarnation).encode())
        directory.log.append([rejoined])
        directory.log.sync()
        check_directory(directory, settings(tmp_path), Peers().identify)
        assert not directory.identity.lost_state
        directory.log.sync()
    with directory_of_a_member(tmp_path / "d") as directory:
        assert directory.identity.incarnation == identity.incarnation
        assert not directory.identity.lost_state


def test_copy_from_before_joining_is_detected_through_the_peers(tmp_path: Path) -> None:
    others = Peers(n2=HAD_MORE)
    with (
        closing(DataDirectory.open(tmp_path / "d", "n1")) as directory,
        pytest.raises(StorageError, match="its log ends at 0"),
    ):
        check_directory(directory, settings(tmp_path), others.identify)


def test_running_node_stops_when_a_returning_peer_proves_it_stale(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The directory gets its new incarnation before the node stops."""
    monkeypatch.setattr(stale_directory, "FIRST_PAUSE_SECONDS", 0.001)
    others, deaths = Peers(n2=AckedState(TERM, LAST_INDEX)), []
    with directory_of_a_member(tmp_path / "d") as directory:
        incarnation = directory.identity.incarnation
        raft = SimpleNamespace(
            id="n1", term=TERM, last_log_index=LAST_INDEX, configuration=members(incarnation)
        )
        deps = SimpleNamespace(
            raft=raft,
            transport=others,
            directory=directory,
            local_member=Member("n1", "n1:1", incarnation=incarnation),
            peers=(),
        )
        monitor = StaleDirectoryMonitor(
            deps, lambda message: deaths.append((message, directory.identity))
        )  # type: ignore[arg-type]
        running = gevent.spawn(monitor.run)
        with gevent.Timeout(5):
            run_until(lambda: len(others.queried) >= 4)
            assert not deaths
            others.responses["n3:1"] = response_of("n3", HAD_MORE)
            running.join()
    ((message, identity),) = deaths
    assert "n3 recorded that n1 had entry 12" in message
    assert message.endswith("--peers n2:1,n3:1")  # no peers were configured
    assert identity.incarnation != incarnation


def test_leader_warns_about_a_follower_that_lost_entries(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """This covers resumed VMs, which do not check at start-up."""
    lost = {"n2": 12}
    core, events = SimpleNamespace(take_lost_indexes=lambda: lost), Events()
    warn_about_lost_entries(core, events)  # type: ignore[arg-type]  # a sufficient fake
    (event,) = events.after(0)
    assert "n2 has lost entry 12, which it had acknowledged" in event.message
    assert event.message in caplog.text


def test_lost_term_is_detected() -> None:
    """The log is complete, but a vote may be lost."""
    responses = [response_of("n2", AckedState()), response_of("n3", AckedState(term=9))]
    assert describe_lost_state(responses, "n1", 7, 5) == (
        "n3 recorded n1 in term 9, but the last term on its disk is 7"
    )
    assert describe_lost_state(responses, "n1", 9, 0) == ""


def test_late_response_is_not_waited_for() -> None:

    def identify(address: str, timeout_seconds: float) -> Identification:
        gevent.sleep(0 if address == "n2:1" else 100 * timeout_seconds)
        return response_of("n2", HAD_MORE)

    assert [response.member_id for response in identify_all(identify, ["n2:1", "n3:1"], 0.05)] == [
        "n2"
    ]


def test_peer_addresses_include_members_and_peers_once_but_not_the_node() -> None:
    assert peer_addresses(members(1), "n1:1", ("n2:1", "n9:1", "n1:1")) == ["n2:1", "n3:1", "n9:1"]
    assert peer_addresses(Configuration(), "n1:1", ()) == []

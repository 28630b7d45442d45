"""Which node uploads what, and when."""

import pytest

from anchor.backup.continuous import backlog
from anchor.client.encryption import new_key_pair
from anchor.fsm import OpenSession, SetAccess, encode_batch, encode_command
from tests.backup.continuous.harness import Cluster


def test_uploads_wait_for_the_recipients_and_the_marker_precedes_a_change(one):
    (node,) = one.members
    node.encryption.is_decided = False
    before = len(node.uploads)
    one.run(5, writes=True)
    assert len(node.uploads) == before

    node.encryption.is_decided = True
    write_marker = node.uploader.write_marker

    def write_and_change(*arguments, **options):
        node.encryption.recipients += (new_key_pair()[1],)
        return write_marker(*arguments, **options)

    node.uploader.write_marker = write_and_change
    node.archiver.timeline.owns_marker = False
    node.archiver.step()
    assert len(node.uploads) == before
    node.uploader.write_marker = write_marker
    one.run(5)
    assert [name.rpartition(".")[2] for name in node.uploads[before:]] == ["age"]
    marker = node.archiver.marker
    assert (marker.recipients, marker.recipients_index) == (node.encryption.fingerprint, one.index)


def test_archive_waits_for_protocol_5_and_then_for_a_backup(tmp_path):
    with Cluster(tmp_path, 1) as cluster:
        (node,) = cluster.members
        cluster.write(20)
        cluster.run(5)
        node.compact()
        assert node.status["waiting_for"].startswith("protocol 5")
        assert node.status["lag_seconds"] == 5
        assert node.storage.created == []
        assert node.first_index > 1

        node.takes_backups = False
        cluster.start()
        assert node.status["waiting_for"] == "a full backup"
        assert node.status["lag_seconds"] == 12
        node.takes_backups = True
        cluster.run(3)
        assert (node.status["lag_seconds"], node.status["waiting_for"]) == (0, None)
        assert node.storage.gap_reasons() == ["continuous backup started"]
        assert node.warnings == []


@pytest.mark.system
def test_only_the_first_voter_uploads(three):
    first, *others = three.members
    assert three.run(20, writes=True) < 5
    three.run(4)
    assert three.is_archived_after()
    assert 8 <= len(first.uploads) <= 11
    assert [node.storage.created for node in others] == [[], []]
    assert {(node.status["index"], node.status["lag_seconds"]) for node in three.members} == {
        (three.index, 0)
    }


@pytest.mark.system
@pytest.mark.parametrize("fault", ["is_running", "is_connected", "storage", "two storages"])
def test_another_node_steps_in_within_the_promised_time(three, fault):
    first, second, third = three.members
    three.run(3, writes=True)
    if fault.startswith("is_"):
        setattr(first, fault, False)
    else:
        for node in (first,) if fault == "storage" else (first, second):
            node.storage.failing = {"create"}
    lags = []
    for _ in range(100):
        three.run(0.2, writes=True)
        lags.append(third.status["lag_seconds"])
    assert max(lags) < 7
    three.run(7)
    assert three.is_archived_after()
    assert bool(third.uploads) == (fault == "two storages")
    assert len(first.warnings) == ("storage" in fault)  # although the archive advances


@pytest.mark.system
def test_first_voter_that_falls_behind_does_not_delay_the_archive(three):
    first, second, _ = three.members
    first.is_slow = True
    for _ in range(70):
        three.run(0.4, writes=True)
        first.apply(three.entries[first.raft.last_applied + 1])
        assert second.status["lag_seconds"] < 7


def test_separate_directories_each_get_a_whole_archive(tmp_path):
    with Cluster(tmp_path, 3, is_shared=False) as cluster:
        cluster.start()
        assert cluster.run(15, writes=True) < 7
        cluster.run(7)
        for node in cluster.members:
            assert cluster.is_archived_after(storage=node.storage)
            assert len(node.storage.contents("anchor-")) == 1


def test_entries_without_changes_wait_a_minute(one):
    one.commit()
    assert one.run(59) == 0
    assert one.archived() == set()
    one.run(2)
    assert one.is_archived_after()


@pytest.mark.parametrize(
    "command", [SetAccess(0, ((b"user", b"record"),)), OpenSession(10_000, 7, 10)], ids=type
)
def test_changes_without_a_revision_do_not_wait(one, command):
    one.commit(encode_batch(0, 0, [encode_command(command)]))
    one.run(3)
    assert one.is_archived_after()


def test_restart_continues_the_archive_in_bounded_segments(one):
    (node,) = one.members
    one.run(3, writes=True)
    one.write(50, b"x" * 20_000)
    node.restart()
    node.uploader.segment_bytes = 64 << 10
    first_index = node.first_index
    node.compact()  # before the node knows what is archived
    assert node.first_index == first_index
    one.run(0.2)
    assert one.is_archived_after()
    segments = node.storage.segments()
    assert max(len(segment.entries) for segment in segments[1:]) < 15
    assert {segment.name.is_exact for segment in segments[2:-1]} == {False}
    assert segments[-1].name.is_exact
    assert sum(len(segment.entries) for segment in segments) == one.index - 2
    assert len(node.storage.gap_reasons()) == 1


def test_shutdown_uploads_the_rest_on_any_node(three):
    third = three.members[2]
    three.write()
    three.commit()
    third.archiver.finish(0)
    third.archiver.run()
    assert three.is_archived_after()


@pytest.mark.system
def test_listings_do_not_grow_with_the_archive(one):
    (node,) = one.members

    def objects_listed():
        node.compact()
        node.restart()
        before = node.storage.listed
        one.run(11, writes=True)
        return node.storage.listed - before

    counts = []
    for _ in range(3):
        one.run(60, writes=True)
        counts.append(objects_listed())
    assert max(counts) <= 16 < len(node.uploads) / 5  # two surveys, of about 10 s of segments


def test_long_outage_keeps_a_bounded_number_of_marks(one, monkeypatch):
    monkeypatch.setattr(backlog, "MAX_MARKS", 16)
    (node,) = one.members
    node.storage.failing = {"list"}
    assert one.run(30, writes=True) == pytest.approx(29.8)
    assert len(node.archiver._backlog._samples) <= 16
    node.storage.failing = set()
    one.run(7)
    assert one.is_archived_after()

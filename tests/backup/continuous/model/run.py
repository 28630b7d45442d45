"""Draws the events of one run, and checks what the nodes report against real restores."""

import random
from collections import Counter
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from anchor.backup.continuous import restore_worker
from anchor.backup.continuous.turns import QUIET_SECONDS
from anchor.backup.locations import open_location
from anchor.backup.locations.backups import list_full_backups
from anchor.backup.replay import LATEST, Archive, ArchiveError, Target, state_at
from anchor.backup.replay.archive import RUNNING_SECONDS
from anchor.backup.replay.catalog import AmbiguousError
from anchor.backup.replay.verify import verify
from anchor.backup.scheduled.recipients import Keys
from anchor.backup.segments import segment_prefix
from anchor.backup.timelines import read_marker, timeline_id
from anchor.fsm import Write
from anchor.raft import SnapshotMetadata
from tests.backup.continuous.model.world import IDENTITIES, Process, World, keys_in
from tests.support.fsm.random_log import backup_records

EVENTS = 30
SETTLE_SECONDS = 40
WEIGHTS = {
    "write": 30, "idle": 12, "keep_alive": 4, "elect": 4, "compact": 8, "back_up": 6,
    "crash": 6, "restart_all": 3, "isolate": 3, "heal": 6, "break_storage": 5, "unmount": 2,
    "copy_disks": 5, "roll_back": 6, "recover": 3, "restore": 2, "lose_disks": 1, "bootstrap": 1,
    "expire": 2, "settle": 2,
}  # fmt: skip
# Each seed has one of these. "ordinary" is a location without continuous backup.
VARIANTS = (
    "plain",
    "clone",
    "wrong_clock",
    "clone wrong_clock",
    "change_keys",
    "ordinary",
    "ordinary wrong_clock",
)
ORDINARY_EVENTS = ("write", "write", "restore", "lose_disks", "bootstrap", "rewind")
SKEWS_SECONDS = (-86_400, -3600, -100, -20, 0, 20, 3600)


class Claim(NamedTuple):
    """A point that a node has reported as restorable, and the keys that the cluster had."""

    cluster_id: str
    timeline: int
    revision: int
    keys: dict


def own_timeline(cluster):
    """Return what ``revert`` learns from a running cluster."""
    number = cluster.leader.process.archiver.status()["timeline"]
    return f"{cluster.id}_{number}" if number else cluster.id


def run_seed(seed, directory, variant=None):
    """Run the events of a seed; return how often each took effect. Errors have them as a note."""
    variant = variant or VARIANTS[seed % len(VARIANTS)]
    run = Run(World(directory, random.Random(seed)), variant.split())
    try:
        with run.world.patched():
            run.run_ordinary() if "ordinary" in variant else run.run()
    except Exception as error:
        error.add_note("\n".join([f"seed {seed}: {variant}", *run.world.events]))
        raise
    return run.counts


class Run:
    """Each event is a method that takes a cluster, and returns False if it does not apply."""

    def __init__(self, world, variant=()):
        self.world, self.rng, self.counts = world, world.rng, Counter()
        self._variant = variant
        self._claims, self._copies = {}, {}
        self._families = set()  # of the clusters that have ever had a backup with keys
        self._needs_flag = False  # whether the location may have several lines of history

    def run(self):
        self.settle(self.world.bootstrap(self.rng.choice((1, 1, 3, 4))))
        for drawn in self.rng.choices(list(WEIGHTS), list(WEIGHTS.values()), k=EVENTS):
            cluster = self.rng.choice(self.world.clusters)
            name = "clone" if "clone" in self._variant and self.rng.random() < 0.1 else drawn
            if "change_keys" in self._variant and self.rng.random() < 0.25:
                name = self.rng.choice(("change_keys", "change_keys", "lose_segment"))
            self._draw_clock()
            self.world.note(f"{name} {cluster.id[:8]}")
            if getattr(self, name)(cluster) is not False:
                self.counts[name] += 1
            self.world.sleep(self.rng.choice((0, 1, 1, 3)))
            self._check_reports()
            for each in self.world.clusters:
                self._check_keys(each)
        self.settle(None)
        for claim in self.rng.sample(list(self._claims.values()), min(6, len(self._claims))):
            self._check_claim(claim)

    def run_ordinary(self):
        """Every cluster takes a backup after each event, but nothing shows which ones run."""
        world = self.world
        world.is_continuous = False
        self._check_ordinary(world.bootstrap(1))
        for name in self.rng.choices(ORDINARY_EVENTS, k=EVENTS // 4):
            cluster = self.rng.choice(world.clusters)
            self._draw_clock()
            world.note(f"{name} {cluster.id[:8]}")
            getattr(self, name)(cluster)
            self.counts["ordinary"] += 1
            self._check_ordinary(self.rng.choice(world.clusters))

    def _take_ordinary_backup(self, cluster):
        """A clock that was set back can repeat a name. The backup then takes a later second."""
        self.world.sleep(1)
        while not cluster.leader.process.take_backup():
            self.world.sleep(1)

    def _draw_clock(self):
        """Set the clock of the hosts on which the next history starts."""
        if "wrong_clock" in self._variant:
            self.world.skew_seconds = self.rng.choice(SKEWS_SECONDS)
            self.counts["wrong_clock"] += 1

    # ----------------------------------------------------------------- the rule

    def _check_ordinary(self, cluster):
        for each in self.world.clusters:
            self.write(each)
            self._take_ordinary_backup(each)
        keys = keys_in(cluster.leader.disk.store)
        try:
            restored = self._restore(LATEST)
        except AmbiguousError:
            assert self._needs_flag, "a location with one line of history needs a flag"
        else:
            assert (restored, len(self.world.clusters)) == (keys, 1), "the latest point is a guess"
        exact = Target(time_us=int(cluster.now) * 1_000_000)
        if cluster is self.world.clusters[-1]:
            assert self._restore(exact, cluster_id=cluster.id) == keys
        try:
            assert self._restore(LATEST, own_cluster=cluster.id) == keys
        except AmbiguousError:
            assert cluster.id in self._copies, "a cluster with one history needs a flag"

    def _archive(self, recipients=IDENTITIES, **options):
        identities = [IDENTITIES[each] for each in recipients]
        return Archive(open_location(self.world.path), identities, **options)

    def _check_keys(self, cluster):
        """If ``doctor`` would pass, each current key alone restores as much as all keys do."""
        processes = [node.process for node in cluster.current]
        reports = {(each.options.recipients, each.keys()) for each in processes}
        (recipients, keys), *others = reports
        if others or keys is not Keys.CURRENT or len(processes) < len(cluster.nodes):
            return False
        try:
            latest = self._restore(LATEST, cluster_id=own_timeline(cluster))
        except ArchiveError:  # the check of the archive reports that
            return False
        for alone in [[each] for each in recipients] or [[]]:
            assert (
                self._restore(LATEST, recipients=alone, cluster_id=own_timeline(cluster)) == latest
            )
        return True

    def _finish_key_change(self):
        """Restart the nodes that have earlier recipients, one at a time."""
        world = self.world
        for node in (node for cluster in world.clusters for node in cluster.nodes):
            if node.process.options.recipients != world.recipients:
                node.process = Process(node)
                world.sleep(self.rng.choice((0, 1, 5)))

    def _check_without_key(self, cluster):
        """The restore check passes, also after segments were uploaded again."""
        archiver, location = cluster.leader.process.archiver, open_location(self.world.path)
        index = archiver.status()["index"]
        outcome = restore_worker.check(location, archiver.timeline_id, index, "", int, int)
        assert outcome.get("method") == "checksums", outcome

    def _restore(self, target, **options):
        with state_at(self._archive(**options), target) as state:
            return keys_in(state.store)

    def _check_reports(self):
        for node in (node for each in self.world.clusters for node in each.nodes if node.process):
            status = node.process.archiver.status()
            if status["revision"] and not status["waiting_for"]:
                revision = status["revision"]
                if revision > node.process.machine.revision:  # an isolated node may know more
                    assert not node.is_current(), f"{node} reports a revision from the future"
                    continue
                keys = node.disk.states.get(revision)
                assert keys is not None, f"{node} reports revision {revision}, which it never had"
                claim = Claim(node.cluster.id, status.get("timeline"), revision, keys)
                if self._claims.get(claim[:3]) != claim:
                    self._claims[claim[:3]] = claim
                    self._check_claim(claim)

    def _backups_of(self, claim):
        return list_full_backups(open_location(self.world.path), timeline_id(*claim[:2]))

    def _selector(self, claim):
        return f"{claim.cluster_id}_{claim.timeline}"

    def _check_claim(self, claim):
        """Only a later backup may take the place of a point, through retention or after a gap."""
        revisions = sorted(each.position.revision for each in self._backups_of(claim))
        assert revisions, f"the location has no backup for {claim[:3]}"
        if revisions[0] > claim.revision:
            return
        self.counts["claims"] += 1
        try:
            restored = self._restore(Target(claim.revision), cluster_id=self._selector(claim))
        except Exception as error:
            error.add_note(f"{claim[:3]} was reported as restorable")
            raise
        assert restored == claim.keys, f"{claim[:3]} restores to other data"

    def settle(self, _cluster):
        """End all faults. The archive must then catch up, and a restore must not guess."""
        world = self.world
        for cluster in world.clusters:
            self.heal(cluster)
        self._finish_key_change()
        self._wait_for_stable_timelines()
        for node in (node for cluster in world.clusters for node in cluster.nodes):
            self._wait_for_idle_upload(node.process.archiver)
        self._families |= {cluster.family for cluster in self._clusters_with_keys()}
        for cluster in world.clusters:
            recently = Target(time_us=int((cluster.now - 15) * 1e6))
            for node in cluster.nodes:
                status = node.process.archiver.status()
                problems = status["lag_seconds"], status["waiting_for"], status["failure"]
                assert problems == (0, None, None), f"{node} has not caught up: {status}"
                node.disk.has_seen_backups = True
            if world.has_encrypted:
                assert self._check_keys(cluster), "no backup was taken for the current recipients"
                self._check_without_key(cluster)
            self._check_choice(cluster, self.rng.choice((LATEST, recently)))
            if "wrong_clock" in self._variant:
                self._check_choice(cluster, LATEST)
        archive = self._archive()
        for catalog in archive.restorable[-1:]:
            assert verify(archive, catalog).problems == []

    def _wait_for_stable_timelines(self):
        """Until its marker is rewritten, a running cluster seems replaced by a newer timeline."""
        world = self.world
        archivers = [node.process.archiver for each in world.clusters for node in each.nodes]
        world.sleep(SETTLE_SECONDS - RUNNING_SECONDS)
        for _ in range(3):
            before = [each.timeline_id for each in archivers]
            world.sleep(RUNNING_SECONDS)
            if len(world.clusters) == 1 or before == [each.timeline_id for each in archivers]:
                return
        raise AssertionError("the clusters keep changing their timelines")

    def _wait_for_idle_upload(self, archiver):
        """A node that lacks the next entries can end its failure only after another's upload."""
        for _ in range(int(QUIET_SECONDS)):
            if archiver.failure and archiver.head.log_index < archiver.timeline.dropped_index:
                self.world.sleep(1)

    def _check_choice(self, cluster, target):
        """A time by a wrong clock may lie in several histories, or before the first backup."""
        keys = keys_in(cluster.leader.disk.store)
        is_vague = target != LATEST and "wrong_clock" in self._variant
        if is_vague:
            others = [keys_in(each.leader.disk.store) for each in self.world.clusters]
            with suppress(ArchiveError):
                restored = self._restore_own(target, cluster)
                is_own = restored in (keys, *cluster.leader.disk.states.values())
                assert is_own or restored not in others, f"{target} gives another cluster's data"
            return
        assert self._restore_own(target, cluster) == keys, f"{target} is not the cluster's own"
        is_ignored = not keys and self._needs_flag  # an empty cluster beside another
        try:
            restored = self._restore(target)
        except AmbiguousError:
            self.counts["questions"] += 1
            assert self._needs_flag, "a location with one line of history needs a flag"
        except ArchiveError as error:  # The other cluster may have ended before that time.
            if not (is_ignored and target != LATEST and "is outside the archive" in str(error)):
                raise
        else:
            assert restored == keys or is_ignored, f"{target} gives another cluster's data"
            rivals = max(len(self._families), len(self._clusters_with_keys()))
            assert rivals <= 1, f"{target} is a guess"

    def _clusters_with_keys(self):
        return [each for each in self.world.clusters if keys_in(each.leader.disk.store)]

    def _restore_own(self, target, cluster):
        return self._restore(target, own_cluster=own_timeline(cluster))

    # ----------------------------------------------------------------- ordinary events

    def write(self, cluster):
        for _ in range(self.rng.choice((1, 1, 3, 30))):
            cluster.execute(Write(b"key%d" % self.rng.randrange(4), self.rng.randbytes(4)))
            self.world.sleep(self.rng.random() < 0.1)

    def keep_alive(self, cluster):
        cluster.execute()

    def idle(self, _cluster):
        self.world.sleep(self.rng.choice((3, 8, 15, 65)))

    def elect(self, cluster):
        cluster.elect()

    def compact(self, cluster):
        for node in cluster.current:
            if self.rng.random() < 0.8:
                node.compact()

    def back_up(self, cluster):
        self.rng.choice(cluster.current).process.take_backup(self.rng.choice((1, 2, 100)))

    def change_keys(self, cluster):
        """Begin a rolling change to other recipients, or to none. Any restart continues it."""
        world, node = self.world, self.rng.choice(cluster.current[:2])
        world.recipients = tuple(self.rng.sample(list(IDENTITIES), self.rng.choice((0, 1, 1, 2))))
        world.has_encrypted = True
        node.process = Process(node)
        if len(cluster.current) > 1 and self.rng.random() < 0.5:  # another node uploads once more
            world.sleep(10)
            node.is_isolated = True
            self.write(cluster)
            world.sleep(5)
            self.write(cluster)
            self.settle(cluster)

    def expire(self, _cluster):
        """Delete each timeline's oldest objects, as a lifecycle rule does."""
        backups = list_full_backups(location := open_location(self.world.path))
        for timeline in {each.cluster for each in backups}:
            own = [each for each in backups if each.cluster == timeline]
            newest = max(own, key=lambda each: each.position.index)
            old = [each.name for each in own if each != newest]
            for kind in ("gaps", "segments"):
                names = (each.name for each in location.list(f"{kind}/{timeline}/"))
                old += (n for n in names if int(n.rpartition("/")[2][:13]) <= newest.position.index)
            location.delete(*old)

    # ----------------------------------------------------------------- faults

    def crash(self, cluster):
        node = self.rng.choice(cluster.current)
        node.process = None if len(cluster.current) > 1 else Process(node)
        if node.process or self.rng.random() < 0.5:
            cluster.elect()

    def restart_all(self, cluster):
        for node in cluster.current:
            node.process = Process(node)
        cluster.elect()

    def isolate(self, cluster):
        if len(cluster.current) == 1:
            return False
        self.rng.choice(cluster.current).is_isolated = True
        return True

    def break_storage(self, cluster):
        rate = self.rng.choice((0.3, 0.3, 4.0))
        for node in self.rng.sample(cluster.nodes, self.rng.randint(1, len(cluster.nodes))):
            node.mount.failure_rate = rate

    def lose_segment(self, cluster):
        """Delete the newest segment. The nodes still have its entries, and upload them again."""
        self.heal(cluster)
        cluster.execute(Write(b"key0", b""))  # archives the entries that a snapshot has replaced
        self.settle(cluster)
        location, timeline = (
            open_location(self.world.path),
            cluster.leader.process.archiver.timeline_id,
        )
        before = {each.name for each in location.list(segment_prefix(timeline))}
        cluster.execute(Write(b"key0", self.rng.randbytes(4)))
        self.world.sleep(13)  # until its checksum is stored
        location.delete(*{each.name for each in location.list(segment_prefix(timeline))} - before)
        self.settle(cluster)

    def unmount(self, cluster):
        node = self.rng.choice(cluster.current)
        if not node.disk.has_seen_backups:
            return False
        node.mount.path = self.world.new_path()
        node.mount.path.mkdir()
        node.process = Process(node)
        return True

    def heal(self, cluster):
        for node in cluster.nodes:
            node.is_isolated, node.mount.failure_rate, node.mount.path = False, 0.0, self.world.path
            node.process = node.process or Process(node)
        cluster.catch_up()

    # ----------------------------------------------------------------- other histories

    def copy_disks(self, cluster):
        self._copies[cluster.id] = {
            n.id: n.disk.copy_to(self.world.new_path()) for n in cluster.nodes
        }

    def roll_back(self, cluster):
        if cluster.id not in self._copies:
            return False
        disks = {
            i: disk.copy_to(self.world.new_path()) for i, disk in self._copies[cluster.id].items()
        }
        cluster = self._replace(cluster, cluster.id, disks)
        cluster.catch_up()
        cluster.elect()
        return True

    def clone(self, cluster):
        """Start copies of all disks beside the original. One of them may stay idle."""
        world = self.world
        if len(world.clusters) > 1:
            return False
        self.settle(cluster)
        disks = {node.id: node.disk.copy_to(world.new_path()) for node in cluster.nodes}
        world.add(cluster.id, disks, cluster.family).elect()
        for each in self.rng.sample(world.clusters, self.rng.choice((1, 2))):
            self.write(each)
        self._needs_flag = True
        self.settle(cluster)
        return True

    def rewind(self, cluster):
        """Roll back behind an ordinary backup. Only its log index can show that."""
        self.copy_disks(cluster)
        for _ in range(100):
            self.keep_alive(cluster)
        self._check_ordinary(cluster)
        self.roll_back(cluster)
        self._needs_flag = True

    def recover(self, cluster):
        """Continue with the nodes that are behind, if any. A single one gets a new ID."""
        behind = [node for node in cluster.nodes if not node.is_current()] or cluster.nodes[-2:]
        disks, cluster_id = {node.id: node.disk for node in behind}, cluster.id
        self._copies.pop(cluster_id, None)
        self._needs_flag |= self._loses_predecessor(cluster, disks)
        if len(disks) == 1:
            disk, cluster_id = behind[0].disk, self.rng.randbytes(16).hex()
            disk.identity = replace(disk.identity, cluster_id=cluster_id, succeeds=cluster.id)
            self._needs_flag |= not disk.has_seen_backups  # the location may lack this link
            disk.has_seen_backups = False
        self._replace(cluster, cluster_id, disks).force()

    def _loses_predecessor(self, cluster, kept):
        """Return whether the restored node is lost before it has recorded where it came from."""
        marker = read_marker(open_location(self.world.path), cluster.id)
        is_lost = any(node.disk.identity.succeeds for node in cluster.nodes if node.id not in kept)
        return is_lost and not (marker and marker.parent)

    def _replace(self, cluster, cluster_id, disks):
        """The new cluster meets the same storage faults."""
        self.world.clusters.remove(cluster)
        self.world.sleep(1)
        new = self.world.add(cluster_id, disks, cluster.family)
        for node in new.nodes:
            node.mount.failure_rate = cluster.nodes[0].mount.failure_rate
        return new

    def restore(self, cluster, is_beside=None):
        """Restore the latest point into a new cluster, sometimes beside the original."""
        world, target = self.world, LATEST
        if cluster.is_continuous:
            self.settle(cluster)
        else:
            self._take_ordinary_backup(cluster)
            target, self._needs_flag = Target(time_us=int(cluster.now) * 1_000_000), True
        archive = self._archive(own_cluster=own_timeline(cluster))
        cluster_id, disks = world.new_disks(self.rng.choice((1, 3)), cluster.id)
        with state_at(archive, target) as state:
            machine = state.machine
            position = machine.applied_index, machine.applied_term
            for disk in disks.values():
                disk.store.records = backup_records(state.store)
                disk.log.install(SnapshotMetadata(*position, cluster.configuration, 1))
        if is_beside is None:
            is_beside = len(world.clusters) == 1 and self.rng.random() < 0.3
        if not is_beside:
            world.clusters.remove(cluster)
            world.sleep(1)
        else:
            self._needs_flag = True
        restored = world.add(cluster_id, disks, cluster.family)
        restored.force(max(each.last_revision for each in archive.all_catalogs))
        restored.execute()

    def lose_disks(self, cluster):
        self.world.clusters.remove(cluster)
        self.bootstrap(cluster)

    def bootstrap(self, _cluster):
        if len(self.world.clusters) > 1:
            return False
        self._needs_flag = True
        self.world.bootstrap(self.rng.choice((1, 1, 3)))
        return True

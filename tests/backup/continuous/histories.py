"""Writes, copies and reads the histories of archived clusters."""

from anchor.backup.locations import open_location
from anchor.backup.replay import LATEST, Archive, Target, state_at
from anchor.fsm import Write


def put(cluster, *values, seconds=8):
    for value in values:
        cluster.execute(Write(b"k", value))
    cluster.world.sleep(seconds)


def value_at(world, target=LATEST, **options):
    with state_at(Archive(open_location(world.path), **options), target) as state:
        return state.machine.get(b"k").value


def ago(world, seconds):
    return Target(time_us=int((world.now - seconds) * 1e6))


def copy_of(cluster):
    return {node.id: node.disk.copy_to(cluster.world.new_path()) for node in cluster.nodes}


def replace(cluster, disks):
    cluster.world.clusters.remove(cluster)
    return cluster.world.add(cluster.id, disks, cluster.family)

"""Real nodes serve a client that waits, beside one on the same address that gives up."""

import asyncio
import resource

import pytest

from tests.admission.clients import GrpcWriter, HttpWriter
from tests.support.cluster.processes import Cluster
from tests.support.cluster.shims import compile_shim

pytestmark = [pytest.mark.extended, pytest.mark.parametrize("writer", [GrpcWriter, HttpWriter])]


@pytest.fixture
def cluster(tmp_path):
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))
    shim = compile_shim("fsync_faults", tmp_path)
    with Cluster(tmp_path, 3, "--request-timeout=30s") as running:
        for node in running.nodes:
            node.start(LD_PRELOAD=str(shim), FSYNC_FAULT=str(tmp_path / "fault"))
        running.wait_until_healthy()
        yield running
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)


def check(scenario, writer, node):
    async def run():
        async with writer(node, 30) as patient, writer(node, 0.5) as hasty:
            await scenario(patient, hasty)
        assert patient.outcomes.keys() == {"served"}, patient.outcomes

    asyncio.run(run())


def test_on_a_slow_disk(cluster, writer, tmp_path):
    (tmp_path / "fault").write_text("slow 700")

    async def scenario(patient, hasty):
        await asyncio.gather(patient.offer(200, 12), hasty.offer(80, 12))

    check(scenario, writer, cluster.leader())


@pytest.mark.parametrize("is_on_leader", [True, False])
def test_while_the_leader_pauses(cluster, writer, is_on_leader):
    leader = cluster.leader()

    async def scenario(patient, hasty):
        asyncio.get_running_loop().call_later(1, leader.pause)
        asyncio.get_running_loop().call_later(4, leader.resume)
        await asyncio.gather(patient.offer(300, 7), hasty.offer(200, 7))

    check(scenario, writer, next(n for n in cluster.nodes if (n is leader) == is_on_leader))


def test_in_a_long_queue_of_workers(cluster, writer):
    async def scenario(patient, hasty):
        async def come_and_go():
            await patient.offer(10, 3)
            await hasty.offer(1500, 2)
            await patient.offer(10, 5)

        visit = asyncio.create_task(come_and_go())
        await asyncio.gather(visit, *(patient.repeat_until(visit) for _ in range(4000)))

    check(scenario, writer, cluster.leader())

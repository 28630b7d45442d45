"""``python -m tests.benchmarks.locks``: hand-overs per second with short and long lock queues.

Three members serve one process with many waiters, which all use the leader. Each waiter has its own
session or lease with a TTL of 15 s and keeps it alive. A holder releases at once and queues again,
so the queue keeps its length. The CPU time is the leader's, and includes the keep-alives.
"""

import argparse
import asyncio
import json
import resource
import tempfile
import time
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import grpc

from anchor.client import aio
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd import lock_pb2
from tests.soak.heavy.monitor import cpu_seconds_of
from tests.support.cluster.processes import Cluster, children_of
from tests.support.etcd.servers import EtcdCluster

TTL_SECONDS = 15
JOINING_AT_ONCE, JOIN_SECONDS = 10, 0.1  # for the Lock service, while the queue fills


@asynccontextmanager
async def python_client(address, limit):
    async with aio.Client(address) as client:

        async def contend(hold):
            while True:
                async with client.semaphore("bench", limit, ttl=TTL_SECONDS):
                    await hold()

        yield contend


@asynccontextmanager
async def lock_service(address):
    async with grpc.aio.insecure_channel(address) as channel:

        def unary(path, request, response):
            call = channel.unary_unary(path, request.SerializeToString, response.FromString)
            return lambda **fields: call(request(**fields))

        grant = unary("/etcdserverpb.Lease/LeaseGrant", pb.LeaseGrantRequest, pb.LeaseGrantResponse)
        lock = unary("/v3lockpb.Lock/Lock", lock_pb2.LockRequest, lock_pb2.LockResponse)
        unlock = unary("/v3lockpb.Lock/Unlock", lock_pb2.UnlockRequest, lock_pb2.UnlockResponse)
        joining, leases = asyncio.Semaphore(JOINING_AT_ONCE), []

        async def renewals():
            while True:
                began = time.monotonic()
                for number, lease in enumerate(leases, 1):
                    yield pb.LeaseKeepAliveRequest(ID=lease).SerializeToString()
                    due = began + TTL_SECONDS / 3 * number / len(leases)
                    await asyncio.sleep(due - time.monotonic())
                await asyncio.sleep(0 if leases else 0.1)

        async def keep_alive():
            async for _ in channel.stream_stream("/etcdserverpb.Lease/LeaseKeepAlive")(renewals()):
                pass

        async def contend(hold):
            async with joining:
                leases.append(lease := (await grant(TTL=TTL_SECONDS)).ID)
                await asyncio.sleep(JOIN_SECONDS)  # etcd scans the queue for each call
            while True:
                held = await lock(name=b"bench", lease=lease)
                await hold()
                await unlock(key=held.key)

        keeper = asyncio.create_task(keep_alive())
        yield contend
        keeper.cancel()


ROWS = {
    "anchor, lock": (Cluster, partial(python_client, limit=1)),
    "anchor, semaphore of 5": (Cluster, partial(python_client, limit=5)),
    "anchor, Lock service": (Cluster, lock_service),
    "etcd, Lock service": (EtcdCluster, lock_service),
}


async def measure(leader, connect, waiters, seconds):
    """Return the hand-overs per second, and the leader's CPU seconds for each."""
    is_open, count = asyncio.Event(), 0

    async def hold():
        nonlocal count
        await is_open.wait()
        count += 1

    def sample():
        pids = leader.process.pid, *children_of(leader.process.pid)
        return count, time.monotonic(), sum(map(cpu_seconds_of, pids))

    async with connect(f"{leader.host}:{leader.http_port}") as contend:
        tasks = [asyncio.create_task(contend(hold)) for _ in range(waiters)]
        while await asyncio.to_thread(queue_length, leader) < waiters:
            await raise_failure(tasks, 2)
        is_open.set()
        await raise_failure(tasks, 2)  # to warm up
        before = sample()
        await raise_failure(tasks, seconds)
        done, elapsed, cpu = (new - old for new, old in zip(sample(), before, strict=True))
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
    return done / elapsed, cpu / done


async def raise_failure(tasks, seconds):
    await asyncio.sleep(seconds)
    for task in tasks:
        if task.done():
            task.result()


def queue_length(leader):
    body = b'{"key": "YmVuY2gv", "range_end": "YmVuY2gw", "keys_only": true}'  # bench/ to bench0
    keys = json.loads(leader.request("POST", "/v3/kv/range", body)[2]).get("kvs", ())
    return len({each["lease"] for each in keys})


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rows", nargs="*", help="only the rows that contain one of these words")
    parser.add_argument("--waiters", type=int, nargs="+", default=[10, 500, 5000])
    parser.add_argument("--seconds", type=float, default=10)
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, resource.getrlimit(resource.RLIMIT_NOFILE)[1:] * 2)
    print(f"{'':24} {'waiters':>8} {'hand-overs/s':>13} {'CPU ms each':>12}")
    for name, (make_cluster, connect) in ROWS.items():
        for waiters in (
            options.waiters if any(each in name for each in options.rows or [""]) else ()
        ):
            with tempfile.TemporaryDirectory() as path, make_cluster(Path(path), 3) as cluster:
                cluster.start()
                rate, cpu = asyncio.run(
                    measure(cluster.leader(), connect, waiters, options.seconds)
                )
            print(f"{name:24} {waiters:8} {rate:13.0f} {1000 * cpu:12.2f}", flush=True)


if __name__ == "__main__":
    main()

"""Ticks of both clients, against a cluster of real processes."""

from __future__ import annotations

import asyncio
import logging
import math
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest

from anchor.client import Client, CommitUnknown, Refused, aio
from anchor.client.core.operations import Operations
from anchor.client.ticks import protocol
from anchor.client.ticks.schedule import to_ms
from tests.support.client.blocking_adapter import client_kind, pytest_generate_tests
from tests.support.cluster.programs import endpoints
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

# run each test with the blocking and the asyncio client
__all__ = ["client_kind", "pytest_generate_tests"]

HOUR = 3_600_000


@pytest.fixture
def name(request):
    return request.node.name


@pytest.fixture(autouse=True)
def _short_polls(monkeypatch, caplog):
    monkeypatch.setattr(protocol, "POLL_SECONDS", 0.01)
    caplog.set_level(logging.INFO, protocol.LOGGER)


class Hourly:
    """A process with an hourly schedule, whose wall clock the test sets."""

    START = (int(1000 * time.time()) // HOUR - 100) * HOUR  # the present is hour 100

    def __init__(self, client, name, hour, **options):
        self.hour = hour
        self.ticks = client.ticks(name, every=timedelta(hours=1), **options)
        self._protocol = self.ticks._protocol
        self._protocol._host.wall_clock_ms = lambda: self.START + round(HOUR * self.hour)

    def at(self, hour):
        """Set the clock; return the hour of the tick, or None if the process would wait."""
        self.hour = hour
        self._protocol.is_closed = False
        original = self._protocol.next

        async def stop_waiting(_seconds):
            self._protocol.is_closed = True

        self._protocol.next = lambda _pause: original(stop_waiting)
        self.tick = next(self.ticks, None)
        self._protocol.next = original
        return self.tick and (to_ms(self.tick.time) - self.START) / HOUR


def job_of(client, name):
    (job,) = client.administer("GET", f"/jobs?prefix={name}")["jobs"]
    return job


def test_a_reported_outcome_gives_the_job_its_state(cluster, name):
    with Client(endpoints(cluster)) as client, client.ticks(name, every=0.01) as ticks:
        with pytest.raises(RuntimeError, match="no run to report"):
            ticks.report(0)
        next(ticks)
        for exit_code, state in (3, "failed"), (0, "ok"):
            ticks.report(exit_code)
            next(ticks)  # The claim includes an outcome that could not be written.
            job = job_of(client, name)
            assert (job["state"], job["last"]["exit_code"]) == (state, exit_code)


def test_the_next_tick_is_a_success_and_an_exception_is_a_failure(cluster, name):
    def fail_at_the_third_tick():
        with client.ticks(name, every=0.01) as ticks:
            seen.extend([next(ticks), next(ticks), next(ticks)])
            assert job_of(client, name)["state"] == "ok"
            raise KeyError("secret")

    with Client(endpoints(cluster)) as client:
        seen = []
        with pytest.raises(KeyError):
            fail_at_the_third_tick()
        assert [tick.last_success for tick in seen] == [None, seen[0].time, seen[1].time]
        assert " raised KeyError at " in job_of(client, name)["problem"]
        with client.ticks(name, every=0.01) as ticks:
            tick = next(ticks)
        assert (tick.previous, tick.last_success) == (seen[2].time, seen[1].time)


def test_a_run_sends_heartbeats_and_leaving_it_is_no_success(cluster, name, monkeypatch):
    def has_heartbeat():
        (run,) = job_of(client, name)["running"]
        return run["seen"] > run["start"]

    monkeypatch.setattr(protocol, "_HEARTBEAT_SECONDS", 0.01)
    monkeypatch.setattr(protocol.TickProtocol, "retry_seconds", 0.01)
    with Client(endpoints(cluster)) as client:
        with client.ticks(name, every=0.01) as ticks:
            next(ticks)
            eventually("it sends a heartbeat", has_heartbeat)
        job = eventually("it has ended", lambda: (job := job_of(client, name))["note"] and job)
        assert (job["state"], job["last_success"]) == ("unknown", None)
        assert "was interrupted" in job["note"]


def test_each_time_goes_to_one_process_across_a_failover(cluster, name):
    times = []
    with Client(endpoints(cluster)) as client, ThreadPoolExecutor(3) as pool:
        iterators = [client.ticks(name, every=0.05) for _ in range(3)]
        runs = [pool.submit(times.extend, (tick.time for tick in each)) for each in iterators]
        try:
            eventually("ticks arrive", lambda: len(times) >= 5)
            leader = cluster.leader()
            leader.kill()
            count = len(times)
            leader.start()
            eventually("ticks continue", lambda: len(times) >= count + 8)
        finally:
            for each in iterators:
                each.close()
        for each in runs:
            each.result()
        cluster.wait_until_healthy()
        assert len(set(times)) == len(times)
        assert all(to_ms(each) % 50 == 0 for each in times)
        assert [each.key for each in client.keys(name).entries] == [f"{name}.ticks".encode()]


def test_only_the_latest_missed_time_is_delivered_and_only_within_grace(cluster, name, caplog):
    with Client(endpoints(cluster)) as client:
        process = Hourly(client, name, 0.01)
        assert process.at(0.02) is None  # a new name does not catch up
        assert process.at(1) == 1
        assert process.tick.previous is None
        assert process.at(1.01) is None
        assert process.at(4.05) == 4
        assert process.tick.time - process.tick.previous == timedelta(hours=3)
        assert "skipped the times between" in caplog.text
        assert process.at(5.1) is None
        assert "more than 300 s late" in caplog.text
        assert Hourly(client, name, 5.9, grace=math.inf).at(5.9) == 5  # a restart does
        assert process.at(4) is None  # the clock was set back
        assert process.at(6) == 6


def test_a_clock_in_the_future_is_reported_and_blocks_nobody(cluster, name, caplog):
    with Client(endpoints(cluster)) as client:
        correct, ahead = Hourly(client, name, 0), Hourly(client, name, 8999)
        assert correct.at(0) is None
        assert [ahead.at(9000), ahead.at(9001)] == [9000, 9001]
        assert "this host's clock shows" in caplog.text
        assert [correct.at(1), ahead.at(9002), correct.at(2)] == [1, 9002, 2]
        assert "which is in the future; correct that host's clock" in caplog.text
        assert [ahead.at(2), ahead.at(3)] == [None, 3]  # its clock was corrected
        assert correct.at(9000) is None
        assert f"delete the key '{name}.ticks'" in caplog.text
        client.delete(f"{name}.ticks")
        assert [correct.at(9001), correct.at(9002)] == [None, 9002]


@pytest.mark.parametrize("is_applied", [True, False])
def test_an_unknown_outcome_is_resolved_by_the_next_read(cluster, name, monkeypatch, is_applied):
    original = Operations.txn

    async def lose_response(*arguments):
        if is_applied:
            await original(*arguments)
        raise CommitUnknown("the response was lost")

    with Client(endpoints(cluster)) as client:
        first, second = Hourly(client, name, 0), Hourly(client, name, 0)
        assert first.at(0) is None
        with monkeypatch.context() as patch:
            patch.setattr(Operations, "txn", lose_response)
            assert first.at(1) is None
        assert [second.at(1), first.at(1)] == ([None, 1] if is_applied else [1, None])


def test_a_clock_jump_ends_a_long_wait_and_so_does_close(cluster, name, caplog):
    with Client(endpoints(cluster)) as client, ThreadPoolExecutor(1) as pool:
        process = Hourly(client, name, 0)
        with process.ticks as ticks:
            expected = ticks.next_time
            waiting = pool.submit(lambda: [tick.time for tick in ticks])
            eventually("it waits", lambda: f"next run is at {expected.isoformat()}" in caplog.text)
            process.hour = 1
            eventually("it waits again", lambda: caplog.text.count("next run") == 2)
        assert waiting.result() == [expected]


def test_a_lock_can_have_the_name_of_a_schedule(cluster, name):
    with Client(endpoints(cluster)) as client:
        assert next(client.ticks(name, every=0.01))
        with client.lock(name, wait=0) as lock:
            assert lock.token


def test_other_data_in_the_key_is_an_error_and_is_kept(cluster, name):
    with Client(endpoints(cluster)) as client:
        client.put(f"{name}.ticks", "[1]")
        with pytest.raises(Refused, match="holds other data"):
            next(client.ticks(name, cron="@yearly"))
        assert client.get(f"{name}.ticks") == b"[1]"


def test_a_different_schedule_under_the_same_name_is_reported(cluster, name, caplog):
    with Client(endpoints(cluster)) as client:
        next(client.ticks(name, every=0.01))
        next(client.ticks(name, every=0.02))
    assert "the schedule is '@every 0.02s' here" in caplog.text


def test_a_claim_survives_the_cancellation_of_its_task(cluster, name):
    async def main():
        async with aio.Client(endpoints(cluster)) as client, client.ticks(name, 0.05) as ticks:
            first, original = await anext(ticks), client.txn

            await ticks.report(0)

            async def cancel_after(*arguments):
                await original(*arguments)
                raise asyncio.CancelledError

            client.txn = cancel_after
            with pytest.raises(asyncio.CancelledError):
                await anext(ticks)
            client.txn = original
            assert (await anext(ticks)).previous == first.time

    asyncio.run(main())

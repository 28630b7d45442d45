"""The dashboard connected to real nodes, without a terminal."""

from __future__ import annotations

import os
import re
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path

import pytest

from anchor.client import Client, PreconditionFailed
from anchor.conventions import rollouts
from anchor.conventions.instance_states import StateRecord, state_keys
from anchor.conventions.instances import Instance
from anchor.conventions.jobs import Outcome, Progress, Record
from anchor.tui.live import LiveDashboard
from anchor.tui.model.client import DashboardClient
from tests.support.cli.pty_terminal import shows
from tests.support.cluster.processes import running_cluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def test_key_changes_and_history_are_shown(tmp_path: Path) -> None:
    """The watch moves to another node when its node dies."""
    with running_cluster(tmp_path, 3) as cluster:
        endpoints = [f"127.0.0.1:{node.http_port}" for node in cluster.nodes]
        with Client(endpoints) as client, LiveDashboard(endpoints, lambda *_: "") as live:
            client.put("motto", "lose a node")
            shows(live, "3 of 3 voters up")
            live.dashboard.press("f4")
            shows(live, "lose a node")
            client.put("motto", "keep the data")
            shows(live, "• motto", "keep the data", "BEFORE", "lose a node")
            live.dashboard.press("enter")
            client.delete("motto")
            shows(live, "deleted at revision", "keep the data", "lose a node")
            client.put("motto", "again")
            shows(live, " deleted\n", "keep the data", "lose a node")
            live.dashboard.press("b")
            live.dashboard.press("b")
            assert shows(live, "as of revision", "keep the data").count("keep the data") == 2
            live.dashboard.press("esc")
            live.dashboard.press("esc")
            client.put("orders/1", "x")
            shows(live, "+ orders/")
            client.put("motto", "x" * 1_000_000)  # exceeds the watch's rate limit
            shows(live, "• motto", "977 KiB")
            cluster.leader().kill()
            client.delete("orders/1", timeout=60.0)
            client.put("zebra", "x", timeout=60.0)
            assert "orders/" not in shows(live, "+ zebra")


def test_edits_keep_the_expiry_and_services_are_shown_even_without_a_quorum(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3) as cluster:
        endpoints = [f"127.0.0.1:{node.http_port}" for node in cluster.nodes]
        with DashboardClient(endpoints) as client, LiveDashboard(endpoints, lambda *_: "") as live:

            def press(*keys: str) -> None:
                for key in keys:
                    live.dashboard.press(key)

            client.put("web/db/host", "primary", ttl=600)
            press(*":keys", "enter")
            shows(live, "web/")
            with client.lock("nightly", value="holder"):
                for text, value in ("HOST", "primary"), ("nightly", "holder"):
                    press(*f"/{text}", "enter")
                    shows(live, value)
                    press("e", "x", "ctrl-s")
                    screen = shows(live, "Saved at revision")
                    (listed,) = client.browse(b"", limit=2, contains=text.encode()).entries
                    entry, expiry = client.read_key(listed.key)
                    assert screen.endswith(f"Saved at revision {entry.mod_revision}")
                    assert expiry is not None

            with pytest.raises(PreconditionFailed):
                client.delete_key(b"web/db/host", 1)
            press(*":del web/db/host", "enter")
            screen = shows(live, "is deleted at revision")
            (deletion,) = client.log(key="web/db/host", limit=1)
            assert screen.endswith(f"at revision {deletion.revision}")
            press(*":del web/db/host", "enter")
            shows(live, "no such key")

            client.put("services/api/1", '{"host": "127.0.0.1", "port": 80}')
            note = StateRecord(Instance("db", "1", "127.0.0.1", 81), "healthy", datetime.now(UTC))
            client.put(state_keys(b"services/db/1").record, note.encode())
            status = rollouts.Status("a", rollouts.FAILED, error="bad template")
            client.put("rollouts/shop/hosts/a", rollouts.encode(status))
            leader = cluster.leader()
            for node in cluster.nodes:
                if node is not leader:
                    node.kill()
            press("f1")
            shows(live, "1 of 3 voters up")
            press("f8")
            screen = shows(live, "no leader", "healthy", "bad template", "down", "lost")
            assert screen.index("rollouts/shop") < screen.index("api")


def test_the_first_screen_leads_to_a_failed_job_and_the_repair_of_a_rollout(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1) as cluster:
        endpoint = f"127.0.0.1:{cluster.nodes[0].http_port}"
        with LiveDashboard([endpoint], lambda *_: "") as live, Client(endpoint) as client:
            good = client.put("api/v", "good").revision
            bad = client.put("api/v", "bad", message="Try it").revision
            digests = {"api/": rollouts.digest_of({b"v": b"bad"})}
            attempt = rollouts.Attempt("1", "b", bad, digests, ["api/"], good=good, error="exited")
            client.put("rollouts/a/attempts/1", rollouts.encode(attempt))
            progress = Progress(Outcome("web1", 0, 0, 3, "exited with 3"))
            for n in range(12):  # A page of jobs ends within this queue.
                client.put(f"jobs/queue/{n}", "x" * 1_500_000)
            client.put("jobs/tidy.ticks", Record(0, "", "", ((0, 0),), progress).encode())
            shows(live, "1 rollout failed", "1 job failed", "no services")
            live.dashboard.press("f6")
            shows(live, "jobs/tidy  failed", "web1 exited with 3")
            live.dashboard.press("f8")
            shows(live, ": Try it", f"anchor revert --endpoints={endpoint} api/ --to {good}\n")


def test_locks_are_shown_as_they_change_hands(tmp_path: Path) -> None:
    """Waiters are listed, and a lock's key shows its expiry."""
    with running_cluster(tmp_path, 1) as cluster:
        endpoint = f"127.0.0.1:{cluster.nodes[0].http_port}"
        with (
            LiveDashboard([endpoint], lambda *_: "") as live,
            Client(endpoint) as client,
            ThreadPoolExecutor() as others,
        ):
            holder = client.lock("nightly", value="ann")
            holder.acquire()
            waiter = client.lock("nightly", value="bob")
            waiting = others.submit(waiter.acquire)
            shows(live, "1 of 1 voter up")
            live.dashboard.press("f6")
            shows(live, "held by  ann", "waits    bob")
            holder.release()
            waiting.result()
            assert "waits" not in shows(live, "held by  bob")
            live.dashboard.press("enter")
            shows(live, "KEYS  nightly/", " s left", "  session ")
            waiter.release()
            shows(live, "There are no keys here")


def test_the_diagnostics_of_a_real_node_are_shown(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, "--slow-threshold=1ms") as cluster:
        endpoint = f"127.0.0.1:{cluster.nodes[0].http_port}"
        with LiveDashboard([endpoint], lambda *_: "") as live, Client(endpoint) as client:

            def enter(*lines: str) -> None:
                for line in lines:
                    for key in (*line, "enter"):
                        live.dashboard.press(key)

            client.put("app/large/1", os.urandom(1_400_000))
            enter(":top")
            shows(live, "Ranked by requests", "CLIENTS", "127.0.0.1 (http)")
            enter(":slow")
            shows(live, "PUT /kv/app/large/1", "REPLICATION")
            enter(":doctor")
            shows(live, " passed", "WARN  ")
            enter(":du")
            shows(live, "All keys", "1.3 MiB  100.0%     1  (total)", "STORAGE OF node1")
            enter("")
            shows(live, "1.3 MiB  100.0%     1  app/large/\n")
            enter(":bench tmp/")
            shows(live, "below tmp/anchor-bench-", "Enter runs it")
            enter("", "bench")
            shows(live, "writes  ━")
            live.dashboard.press("esc")
            shows(live, "was stopped")
            eventually("its keys are deleted", lambda: not client.keys("tmp/").entries)
        with DashboardClient(endpoint) as streaming:
            lines = streaming.bench({"duration_seconds": 0.1})
            assert next(line for line in lines if "cleaned_up" in line)["reads"]["requests"]
            lines.close()


def test_nodes_with_the_same_data_report_about_the_same_sizes(tmp_path: Path) -> None:
    """One node has its data in a table, and the others in a buffer or a memtable."""
    with running_cluster(tmp_path, 3) as cluster:
        endpoints = [f"127.0.0.1:{node.http_port}" for node in cluster.nodes]
        with Client(endpoints, timeout=60.0) as client:
            client.put("noise", os.urandom(100_000))
            cluster.wait_until_caught_up()
            restarted = next(node for node in cluster.nodes if node is not cluster.leader())
            restarted.stop()
            restarted.start()
            cluster.wait_until_healthy()

            def sizes(name: str) -> list[int]:
                return [client.status(each)["disk"][name] or 0 for each in endpoints]

            eventually("the value is counted", lambda: min(sizes("used_bytes")) >= 100_000)
            assert max(sizes("used_bytes")) < 120_000
            eventually(
                "the directories are measured", lambda: min(sizes("directory_bytes")) > 16 << 20
            )
        with LiveDashboard(endpoints, lambda *_: "") as live:
            eventually(
                "all rows show it", lambda: len(re.findall(r" 1[67]\.\d MiB", shows(live))) == 3
            )

"""Builds the screen of locks, and advances a dashboard's clock."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from anchor.conventions.instance_states import InstanceState
from anchor.conventions.instances import Instance
from anchor.conventions.rollouts import Status
from anchor.tui.model.jobs import JobRow
from anchor.tui.model.locks import LockEntry
from anchor.tui.model.services import Overview, rollout_row, service_rows
from tests.tui.clusters import CLOCK
from tests.tui.fake_client import FakeClient
from tests.tui.fake_dashboard import FakeDashboard


def advance(dashboard: FakeDashboard, seconds: int = 1) -> str:
    """Advance time without any watch event, drawing each second; return the screen."""
    for _ in range(seconds):
        dashboard.update(replace(dashboard.model, now=dashboard.model.now + 1.0))
        dashboard.text()
    return dashboard.text()


def lock_entry(lock: str, label: str | None, token: int, *, holds: bool = False) -> LockEntry:
    """Return an entry of a lock's queue."""
    key = f"{lock}/{token:016x}".encode()
    raw = None if label is None else label.encode()
    return LockEntry(lock.encode(), holds, raw, token, 12.0, key)


NIGHTLY = [
    lock_entry("nightly", "ann", 12, holds=True),
    lock_entry("nightly", "bob", 15),
    lock_entry("nightly", None, 16),
]


def locks_screen(*entries: LockEntry) -> FakeDashboard:
    """Open the locks screen with these entries."""
    store = FakeClient()
    store.lock_entries = list(entries)
    for each in entries:
        store.put(each.key, each.label or b"a long story")
    return FakeDashboard(store=store).type("", "f6")


def jobs_screen() -> FakeDashboard:
    """Open the locks screen with a failed job, a running one, an unknown one and a lock."""
    start, end, later = (CLOCK + timedelta(minutes=each) for each in (-50, -47, 600))
    problem = "the run on web1 exited with 3 at 2026-01-01 11:17:07 UTC"
    dashboard = locks_screen(*NIGHTLY[:2])
    dashboard.store.job_rows = [
        JobRow(b"jobs/backup", "failed", "0 2 * * *", problem, later, "web1", start, end, 3),
        JobRow(b"jobs/report", "running", "@every 12h", "", later, "web2", start),
        JobRow(b"jobs/tidy", "unknown", "@every 60s"),
        JobRow(b"other", "unknown", "@every 60s"),
    ]
    return dashboard.type("r")


def services_screen() -> FakeDashboard:
    """Show a stopped rollout, a degraded service and a healthy one."""
    states = [("web", "healthy", ""), ("web", "failing", "status 503"), ("api", "healthy", "")]
    found = [
        InstanceState(b"%d" % port, Instance(name, "id", "10.0.0.7", port), state, CLOCK, output)
        for port, (name, state, output) in enumerate(states, 8080)
    ]
    hosts = [Status("a", "held"), Status("b", "failed", error="the command exited with 1")]
    dashboard = FakeDashboard()
    advice = "To take it back:", "  anchor revert --endpoints=10.0.0.1:8001 shop/ --to 41"
    rollout = rollout_row("rollouts/shop", hosts, None)._replace(advice=advice)
    rows = (rollout, *service_rows(found))
    dashboard.store.overview = Overview(rows)
    return dashboard.type("", "f8")


def incident_screen() -> FakeDashboard:
    """Show a healthy cluster whose applications have problems."""
    dashboard = FakeDashboard()
    dashboard.store.topics = [
        {"topic": topic, "result": "fail", "summary": summary, "detail": detail}
        for topic, summary, detail in (
            ("rollouts", "2 rollouts failed", "rollouts/api and rollouts/shop"),
            ("jobs", "1 job overdue", "jobs/nightly"),
            ("services", "1 service down", "web"),
        )
    ]
    return dashboard

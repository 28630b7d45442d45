"""Generation of the performance page from benchmark results."""

from __future__ import annotations

import re
from collections import defaultdict

import pytest

from tests.benchmarks import page
from tests.benchmarks.comparison.results import DISK, ETCD, FLUSHES, OURS, Row
from tests.benchmarks.comparison.workloads import draw as draw_workloads
from tests.benchmarks.publishing import deployments, saved, summary, tables
from tests.benchmarks.publishing.chart import draw

pytestmark = pytest.mark.extended

SETUP = saved.Setup("1.2.3", "abc1234", "3.5.0", "2 cores of Abacus", 3, 2)


def compared(name, ours, theirs):
    """Return a row of three runs, the last of which is an outlier for anchor."""
    rates = {OURS: (ours, ours, 7 * ours), ETCD: (theirs,) * 3}
    samples = {
        store: [{"rate": rate, "cpu_us": 1e6 / rate, "p99_ms": 9, FLUSHES: 1} for rate in runs]
        for store, runs in rates.items()
    }
    return Row(name, name.capitalize(), 4, samples)


ROWS = compared("put", 12_345, 1543), compared("list", 1, 2)
ON_DISKS = [
    compared(name, ours, 10)._replace(name=f"{name} on {file_system}")
    for file_system, rates in (("ext4", (9, 20)), ("XFS", (8, 7)))
    for name, ours in zip(("put", "update"), rates, strict=True)
]


def test_the_published_figures_are_those_of_the_saved_results():
    for path, content in page.render().items():
        assert path.read_text() == content, "run python -m tests.benchmarks.page"
    markers = {match[2] for path in page.PAGES for match in page.MARKED.finditer(path.read_text())}
    assert markers == page.blocks().keys()


def test_all_saved_results_come_from_the_same_versions_and_machine():
    sections = defaultdict(set)
    for section in page.TABLES:
        for _, setup in saved.load(section):
            sections[setup.version, setup.etcd, setup.machine].add(section)
    assert len(sections) == 1, f"repeat the older sections with --save: {dict(sections)}"


@pytest.mark.parametrize("section", page.TABLES)
def test_a_published_section_has_results_with_the_same_runs(section):
    assert len({(setup.runs, setup.seconds) for _, setup in saved.load(section)}) == 1


def test_the_table_shows_medians_and_their_ratio():
    assert tables.rates(ROWS).splitlines()[2:] == [
        "| Put | 4 | 12,300 | 1,540 | 7.99 | 8.00 to 56.00 |",
        "| List | 4 | 1.00 | 2.00 | 0.50 | 0.50 to 3.50 |",
    ]


def test_a_group_has_the_geometric_mean_and_the_extremes_of_its_ratios():
    rows = compared("put", 8, 1), compared("update", 1, 2), compared("list", 1, 2)
    assert tables.groups(rows).splitlines()[2:] == [
        "| Writes | 2 | 2.00 | 0.50 | 8.00 |",
        "| Reads | 1 | 0.50 | 0.50 | 0.50 |",
    ]


def test_each_published_ratio_is_the_quotient_of_the_published_rates():
    rows = [row for row, _ in saved.load("workloads")]
    for line in tables.rates(rows).splitlines()[2 : 2 + len(rows)]:
        ours, theirs, ratio = (float(cell.replace(",", "")) for cell in line.split("|")[3:6])
        assert round(ours / theirs, 2) == ratio, line


def test_bytes_written_are_the_mean_over_all_requests():
    row = compared("put", 10, 10)
    for store, written in (OURS, (0, 0, 9)), (ETCD, (14, 14, 14)):
        for run, kilobytes in zip(row.samples[store], written, strict=True):
            run[DISK] = kilobytes
    assert "| 7.00 | 14.0 |" in tables.costs([row])
    assert str(row).endswith("disk ratio 0.50")


def test_the_summary_starts_with_a_journal_and_adds_the_worst_workload():
    killed = Row("killed", "", 0, {OURS: [{"value": 2}], ETCD: [{"value": 1}]})
    text = summary.tabulate([*ON_DISKS, *ROWS, compared("get", 2, 3)], [killed])
    assert text.splitlines()[2:] == [
        "| Put, 4 clients, ext4 | 9.00/s | 10.0/s |",
        "| List, 4 clients (anchor's worst of 7 workloads) | 1.00/s | 2.00/s |",
        "| Get, 4 clients | 2.00/s | 3.00/s |",
        "| Failover after the leader crashes | 2.00 s | 1.00 s |",
    ]


def test_every_row_of_the_summary_has_a_saved_result():
    sections = *summary.RATE_SECTIONS, *summary.COST_SECTIONS
    names = {row.name for section in sections for row, _ in saved.load(section)}
    assert {*summary.RATES, *summary.COSTS} <= names


def test_the_chart_shows_where_etcd_is_ahead():
    bars = re.findall(r'class="(bar[^"]*)".*>([\d.]+)</text>', draw(ROWS))
    assert bars == [("bar", "7.99"), ("bar less", "0.50")]


def test_latencies_have_a_column_for_each_round_trip():
    rows = [
        Row(f"{kind} at {ms} ms", kind, clients, {OURS: [{"p50_ms": ms}], ETCD: [{"p50_ms": 20}]})
        for ms in (2, 10)
        for kind, clients in (("Put", 1), ("Get", 8))
    ]
    assert tables.latencies(rows).splitlines() == [
        "| Median ms, anchor / etcd | 2 ms apart | 10 ms apart |",
        "| --- | --- | --- |",
        "| Put | 2.00 / 20.0 | 10.0 / 20.0 |",
        "| Get, 8 clients | 2.00 / 20.0 | 10.0 / 20.0 |",
    ]


def test_only_runs_that_measure_a_rate_have_a_length():
    killed = Row("killed", "", 0, {OURS: [{"value": 2}]})
    assert [tables.runs(rows, SETUP) for rows in (ROWS, [killed])] == ["3 of 2 s", "3"]


@pytest.mark.parametrize(
    ("released", "changed", "expected"),
    [
        ("1.2.3", "", "1.2.3"),
        ("1.2.3", "anchor/node.py", "commit abc1234 (after 1.2.3)"),
        ("1.2.2", "anchor/node.py", "1.2.3"),
    ],
)
def test_later_code_is_not_attributed_to_a_release(monkeypatch, released, changed, expected):
    outputs = {"log": "abc1234", "status": "", "show": f'VERSION = "{released}"', "diff": changed}
    monkeypatch.setattr(saved, "VERSION", "1.2.3")
    monkeypatch.setattr(saved, "_git", lambda subcommand, *_: outputs[subcommand])
    assert saved.Setup.current(None, 1, 1).version == expected


def test_the_tables_of_the_disks_name_the_file_systems():
    assert deployments.disk_rates(ON_DISKS).splitlines()[2] == (
        "| Put | 4 | ext4 | 9.00 | 10.0 | 0.90 | 0.90 to 6.30 | 1.00 | 1.00 |"
    )
    assert deployments.disk_ratios(ON_DISKS).splitlines() == [
        "| Ratio with 1 ms per write | ext4 | XFS |",
        "| --- | --- | --- |",
        "| Put, 4 clients | 0.90 | 0.80 |",
        "| Update, 4 clients | 2.00 | 0.70 |",
    ]


def test_the_table_for_production_compares_rates_and_cpu_time():
    assert deployments.production([compared("get", 2000, 1000)]).splitlines()[2:] == [
        "| Get, 4 clients | 2,000 | 1,000 | 2.00 | 500 | 1,000 | 0.50 |"
    ]


def test_saving_one_workload_keeps_the_others_with_their_commit(tmp_path, monkeypatch):
    monkeypatch.setattr(saved, "DIRECTORY", tmp_path)
    saved.save("workloads", ROWS, SETUP)
    saved.save("workloads", [compared("put", 3, 1)], SETUP._replace(commit="def5678"))
    assert [row.ratio() for row, _ in saved.load("workloads")] == [3, 0.5]
    assert [setup.commit for _, setup in saved.load("workloads")] == ["def5678", "abc1234"]


def test_a_seed_decides_the_drawn_workloads_within_their_bounds():
    assert draw_workloads(1) == draw_workloads(1) != draw_workloads(2)
    for each in (workload for seed in range(100) for workload in draw_workloads(seed).values()):
        assert 100 <= each.value_bytes <= 1 << 20
        assert 1 <= each.clients <= min(256, each.keys)

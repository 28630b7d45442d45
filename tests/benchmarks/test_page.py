"""Generation of the performance page from benchmark results."""

from __future__ import annotations

import re
import shutil
import sys
from collections import defaultdict
from pathlib import Path

import pytest

from tests.benchmarks import command_line, page
from tests.benchmarks.comparison.results import DISK, ETCD, FLUSHES, OURS, Row
from tests.benchmarks.comparison.workloads import draw as draw_workloads
from tests.benchmarks.publishing import commands, deployments, saved, summary, tables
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
        "| Put | 4 | 12,300 | 1,540 | 7.99 |",
        "| List | 4 | 1.00 | 2.00 | 0.50 |",
    ]


def test_a_group_has_the_geometric_mean_and_the_extremes_of_its_ratios():
    rows = compared("put", 8, 1), compared("update", 1, 2), compared("list", 1, 2)
    assert tables.groups(rows).splitlines()[2:] == [
        "| Writes | 2 | 2.00 | 0.50 | 8.00 |",
        "| Reads | 1 | 0.50 | 0.50 | 0.50 |",
    ]


@pytest.mark.parametrize("name", ["txn", "mixed", "lock", "lease"])
def test_every_workload_that_writes_counts_as_a_write(name):
    assert tables.means([compared(name, 1, 2)]) == {"writes": pytest.approx(0.5)}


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
    assert "| Put | 4 | 1.00 to 7.00 | 100,000 | 100,000 | 7.00 | 14.0 |" in tables.costs([row])
    assert str(row).endswith("disk ratio 0.50")


def test_the_summary_has_the_range_over_all_setups_and_adds_the_worst_workload():
    rows = [*ROWS, compared("get", 2, 3), compared("count", 9, 1), *ON_DISKS, compared("put", 3, 4)]
    assert summary.rates(rows).splitlines()[2:] == [
        "| Put, 4 clients | 0.75 to 7.99 | 4 |",
        "| List, 4 clients (anchor's worst of 5 workloads) | 0.50 | 1 |",
        "| Get, 4 clients | 0.67 | 1 |",
    ]
    sentence = " ".join(summary.overall([*rows, compared("put-8k-1 on XFS", 3, 5)]).split())
    assert "writes at 0.60 to 7.99 times etcd's rate, and reads at 0.50 to 0.67 times" in sentence


def test_the_summary_has_the_range_of_the_costs_that_were_measured():
    def cost(name, figure, ours):
        return Row(name, "", 0, {OURS: [{figure: ours}], ETCD: [{figure: 1}]})

    rows = [cost(f"put-leader at {ms} ms", "p50_ms", ms) for ms in (10, 60, 2)]
    assert summary.costs([*rows, cost("unplugged", "value", 2)]).splitlines()[2:] == [
        "| Put on the leader, members 2 to 60 ms apart | 2.00 to 60.0 ms | 1.00 ms |",
        "| Failover after the leader's host is lost | 2.00 s | 1.00 s |",
    ]


def test_every_row_of_the_summary_has_a_saved_result():
    sections = *summary.RATE_SECTIONS, *summary.COST_SECTIONS
    names = {summary.subject(row) for section in sections for row, _ in saved.load(section)}
    assert {*summary.RATES, *summary.COSTS} <= names


def test_saved_times_of_commands_reach_the_manual_and_the_readme(tmp_path, monkeypatch):
    monkeypatch.setattr(saved, "DIRECTORY", shutil.copytree(saved.DIRECTORY, tmp_path / "results"))
    file = Path("anchor.pyz")
    rows = [
        command_line.report(file, commands.SHORT_COMMAND, "get k", [(0.03, 0.02)]),
        command_line.report(file, commands.SHORT_COMMAND, "doctor", [(0.15, 0.025)]),
        command_line.report(file, "first-get", "The first get", [(0.4, 0.02)]),
    ]
    saved.save("commands", rows, SETUP)
    blocks = page.blocks()
    assert blocks["commands"].splitlines()[2:] == [
        "| `get k` | 30.0 | 20.0 |",
        "| Each of 2 short commands | 30.0 to 150 | 20.0 to 25.0 |",
        "| The first get | 400 | 20.0 |",
    ]
    assert "with TLS | 30.0 to 150 ms | 20.0 to 25.0 ms |" in blocks["summary"]


@pytest.mark.parametrize("arguments", ["b", "--only get", "--runs 2", "--first-runs 0"])
def test_only_a_whole_measurement_of_one_file_can_be_saved(arguments, monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["command_line", "--save", "a", *arguments.split()])
    with pytest.raises(SystemExit):
        command_line.parse()
    assert "--save needs one FILE" in capsys.readouterr().err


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
        "| Put | 4 | ext4 | 9.00 | 10.0 | 0.90 to 6.30 | 1.00 | 1.00 |"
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

"""Generation of the performance page from benchmark results."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import pytest

from anchor.cli import manual
from tests.benchmarks import page
from tests.benchmarks.growth import BASELINE, KINDS, ROWS
from tests.benchmarks.harness.cases import WAN_CASES, Case, cases_of, without_etcd
from tests.benchmarks.harness.measuring import Measurement
from tests.benchmarks.harness.report import ETCD, OURS, Report
from tests.benchmarks.publishing.chart import draw
from tests.benchmarks.publishing.jobs import JOBS, CannotRunError, Job, Result, Results

if TYPE_CHECKING:
    from pathlib import Path

MACHINE = "2 cores of Abacus 1.00 GHz, 4 GiB of memory"
PAGE = """\
<!-- measured: machine -->
Measured on 1 core of Quipu.
<!-- end -->

<!-- measured: image -->
- old
<!-- end -->
Between.
<!-- measured: upgrade -->
- old
<!-- end -->
"""


def compared(*cases: tuple[Case, float, float], theirs: str = ETCD) -> Report:
    """Return a report of three runs per case, one an outlier. The rates are ours and theirs."""
    report = Report(theirs)
    for case, *rates in cases:
        for store, rate in zip((OURS, theirs), rates, strict=True):
            for run in (rate, rate, 7 * rate):
                report.add_run(case, store, Measurement(run, 1000 / run, 9, 0, 500 / run, 1, None))
    return report


def result(report: Report | None = None, output: str = "") -> Result:
    """Return a job result."""
    return Result(MACHINE, 1.0, output, (report or Report()).as_json())


def sections(**results: Result) -> dict[str, str]:
    """Render the sections for these job results."""
    return page.render_sections({name.replace("_", "-"): each for name, each in results.items()})


def test_unmeasured_sections_stay_and_name_their_machine() -> None:
    """Otherwise old results would appear to come from the new machine."""
    once = page.render_page(PAGE, {"image": "- new"}, MACHINE)
    assert once == PAGE.replace("1 core of Quipu.", f"{MACHINE}.").replace(
        "- old", "- new", 1
    ).replace("- old", "- old\n\nMeasured on 1 core of Quipu.")
    assert page.render_page(once, {"image": "- new"}, MACHINE) == once
    assert "Quipu" not in page.render_page(once, {"upgrade": "- new"}, MACHINE)


def test_every_marker_has_a_section_and_every_job_is_used() -> None:
    marks = re.findall(r"<!-- measured: (.*) -->", page.PAGE.read_text())
    assert sorted(marks) == sorted([page.MACHINE, *page.SECTIONS])
    assert {piece for part in page.SECTIONS.values() for piece in part.jobs} == JOBS.keys()


def test_medians_are_compared_with_etcd() -> None:
    writes = compared((Case("write", 1), 500, 1000), (Case("write", 64), 12_345, 5000))
    reads = compared((Case("read", 64), 20_000, 5000))
    rendered = sections(writes=result(writes), reads=result(reads))
    assert rendered["http"] == (
        "| per second | anchor | etcd | ratio | µs | etcd µs |\n"
        "| --- | --- | --- | --- | --- | --- |\n"
        "| writes, 1 client | 500 | 1,000 | 0.50 | 1,000 | 500 |\n"
        "| writes, 64 clients | 12,300 | 5,000 | 2.47 | 40.5 | 100 |\n"
        "| linearizable reads, 64 clients | 20,000 | 5,000 | 4.00 | 25.0 | 100 |"
    )


def test_single_client_cases_report_latency() -> None:
    rendered = sections(
        writes=result(compared((Case("write", 1), 500, 1000), (Case("write", 64), 1, 1))),
        reads=result(compared((Case("read", 64), 1, 1))),
        etcd_puts=result(compared((Case("put", 1), 1000, 500))),
        etcd_ranges=result(),
    )
    assert rendered["latency"].splitlines()[2:] == [
        "| writes | 2.00 | 1.00 | 2.00 |",
        "| puts by etcd's client | 1.00 | 2.00 | 0.50 |",
    ]


def test_only_native_cases_use_a_different_protocol_per_store() -> None:
    own, same = Case("read-or-range", 64), Case("read", 64)
    assert (own.for_store(etcd=False), own.for_store(etcd=True)) == (same, Case("range", 64))
    assert same.for_store(etcd=True) == same


def test_frontend_tables_show_throughput_and_cpu_time() -> None:
    data = {"writes": [(5000, 180, 0), (9000, 100, 0), (12_000, 40, 100)]}
    rendered = sections(frontends=Result(MACHINE, 1.0, "", data))
    assert rendered["more-cores"].endswith("| writes | 5,000 | 9,000 | 12,000 |")
    assert rendered["frontend-cpu"].endswith("| writes | 100 | 40.0 | 100 |")


def test_growth_is_relative_to_the_baseline() -> None:
    results = {}
    for name in ROWS:
        report = compared(*((Case(kind, 64), 75, 100) for kind in KINDS), theirs=BASELINE)
        for what, value in (("MiB", 150.4), ("s", 2.04)):
            report.add(what, OURS, value)
            report.add(what, BASELINE, 1)
        results[f"growth-{name}"] = result(report)
    lines = page.render_sections(results)["growth"].splitlines()
    assert len(lines) == 2 + len(ROWS)
    assert lines[4] == "| 10 million keys | 75% | 75% | 75% | 150 MiB | 2.0 s |"
    del results["growth-1m"]
    assert page.render_sections(results)["growth"].splitlines() == lines[:3] + lines[4:]


def test_wan_latency_is_reported_for_leader_and_follower() -> None:
    rendered = sections(
        far_writes=result(compared(*((case, 5, 2) for case in WAN_CASES if case.kind == "write"))),
        far_reads=result(compared(*((case, 5, 2) for case in WAN_CASES if case.kind == "read"))),
    )
    lines = rendered["wan"].splitlines()
    assert lines[2] == "| write, 1 client | 200 | 500 | 200 | 500 |"
    assert lines[-1] == "| linearizable read, 64 clients | 200 | 500 | 200 | 500 |"


def test_benchmark_output_becomes_sentences() -> None:
    ratio = "plain 1/s\nsession  9/s\n  ratio: rate {} (0.9 to 1), CPU 1\nkey 1/s\n  ratio: rate 3"
    rendered = sections(
        sessions_16=result(output=ratio.format("0.981")),
        sessions_64=result(output=ratio.format("0.93")),
        backups=result(output="  writes_per_second: 9 and 9, ratio 0.99\n" * 2),
        upgrade=result(
            output="upgrade   three pods in 26.3 s; longest gap for writers 0.2 s; 99 writes"
        ),
        image=result(output="size: 9 MB\nfirst response: 0.61 s after the start (median of 5)\n"),
    )
    text = {name: " ".join(sentence.split()) for name, sentence in rendered.items()}
    assert "98% of the throughput" in text["sessions"]
    assert "93% with 64" in text["sessions"]
    assert "99% of normal if a follower makes it, and 99% if" in text["backups"]
    assert text["upgrade"].startswith("- A rolling upgrade of three pods takes 26 s")
    assert "first response 0.6 s after" in text["image"]


def test_the_chart_shows_where_etcd_is_faster() -> None:
    cases = (Case("write", 64), 2, 1), (Case("range", 64), 1, 2), (Case("write-or-put", 64), 3, 1)
    drawn = draw(compared(*cases))
    assert re.findall(r'class="(bar[^"]*)".*>([\d.]+)</text>', drawn) == [
        ("bar", "2.00"),
        ("bar", "3.00"),
        ("bar less", "0.50"),
    ]


def test_stored_results_belong_to_one_machine(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A job that fails leaves its previous result in place."""
    monkeypatch.setitem(JOBS, "image", Job("this", writes_json=False))
    stored = Results(tmp_path, MACHINE)
    assert stored.get("image") is None
    assert "Namespaces" in stored.measure("image").output
    found = stored.get("image")
    assert found is not None
    assert "Namespaces" in found.output
    assert Results(tmp_path, "another").get("image") is None
    monkeypatch.setitem(JOBS, "image", Job("tests.no_such_thing", writes_json=False))
    with pytest.raises(CannotRunError, match="No module named"):
        stored.measure("image")
    assert stored.get("image") == found


def test_tables_fit_a_terminal_with_the_widest_values() -> None:
    cases = [Case("write", 192, "spread"), Case("grant", 64), Case("watch", 16)]
    wide = compared(*((case, 123_456, 999_999) for case in cases))
    for text in sections(etcd_puts=result(wide), etcd_ranges=result(Report())).values():
        assert max(map(len, manual.as_text(f"{text}\n").splitlines())) <= 80


def test_without_etcd_no_case_is_measured_twice() -> None:
    goals = cases_of("goals")
    assert without_etcd(goals) == tuple(case for case in goals if "-or-" not in case.kind) != goals

"""Rendering of violations, history files, and the command line."""

from __future__ import annotations

import re
from itertools import product
from typing import TYPE_CHECKING
from xml.etree import ElementTree as ET

from tests.support.linearizability.__main__ import main
from tests.support.linearizability.builders import get, lost, put
from tests.support.linearizability.checker import check
from tests.support.linearizability.generator import generate_history
from tests.support.linearizability.recording import read_history, write_history
from tests.support.linearizability.report.page import render_html
from tests.support.linearizability.report.svg import min_width_of, positions_of, render_svg

if TYPE_CHECKING:
    from pathlib import Path

    import pytest

STALE = [put(0, "a", 3), put(2, "b", 5), get(4, "a", 3)]


def test_bars_preserve_time_order_and_fit_their_text() -> None:
    history = generate_history(1, 40, lost=0.2)
    positions = positions_of(history)
    for (one, (left, valid)), (other, (other_left, _)) in product(
        zip(history, positions, strict=True), repeat=2
    ):
        assert valid - left >= min_width_of(one)
        assert (one.deadline < other.began) == (valid < other_left)


def test_drawing_is_well_formed_and_marks_the_conflicting_operations() -> None:
    (violation,) = check(STALE)
    drawing = ET.fromstring(render_svg(violation))  # noqa: S314 - our own output
    classes = [group.get("class") for group in drawing.iter("g")]
    assert classes == ["bar", "bar wrong", "bar wrong"]
    assert [text.text for text in drawing.iter("text")][-2:] == ["get", "→ a @3"]


def test_page_is_self_contained_and_escapes_values() -> None:
    hostile = '<script src="http://example.org">&'
    (violation,) = check([put(0, hostile, 3), get(2)])
    page = render_html([violation])
    assert "&lt;script src=" in page
    assert not re.search(r"<script|<link|<img|@import|url\((?!#)|<[^>]+\son\w+=", page)


def test_history_round_trips_through_a_file(tmp_path: Path) -> None:
    """This includes operations without an end time."""
    history = generate_history(2, 300, lost=0.1)
    write_history(tmp_path / "history", history)
    assert read_history(tmp_path / "history") == history


def test_command_checks_files_and_writes_a_page_for_each(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The exit status is 1 if any of them is not linearizable."""
    valid, invalid = tmp_path / "right.jsonl", tmp_path / "wrong.jsonl"
    write_history(valid, [put(0, "a", 3), lost(put(2, "b", None)), get(4, "a", 3)])
    write_history(invalid, STALE)
    assert main([str(valid)]) == 0
    assert main([str(invalid), str(valid)]) == 1
    output = capsys.readouterr().out
    assert f"{valid}: 3 operations on 1 keys, linearizable" in output
    assert "k: c4 found @3 after c2 had seen @5" in output
    assert "c4 found @3" in (tmp_path / "wrong.jsonl.html").read_text(encoding="utf-8")
    assert "<h1>Linearizable" in (tmp_path / "right.jsonl.html").read_text(encoding="utf-8")


def test_command_reports_the_invalid_line_of_a_truncated_file(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "torn"
    write_history(file, STALE)
    file.write_text(file.read_text(encoding="utf-8")[:-20], encoding="utf-8")
    assert main([str(file)]) == 2
    assert "line 3 is not an operation" in capsys.readouterr().err

"""Rendering of violations, history files, and the command line."""

from __future__ import annotations

import re
from itertools import product
from typing import TYPE_CHECKING
from xml.etree import ElementTree as ET

from tests.linearizability.__main__ import main
from tests.linearizability.checker import check
from tests.linearizability.drawing import drawing_of, places_of, room_of
from tests.linearizability.made import made_history
from tests.linearizability.page import page_of
from tests.linearizability.recording import read_history, write_history
from tests.linearizability.requests import get, lost, put

if TYPE_CHECKING:
    from pathlib import Path

    import pytest

STALE = [put(0, "a", 3), put(2, "b", 5), get(4, "a", 3)]


def test_bars_keep_the_order_of_time_and_hold_their_text() -> None:
    history = made_history(1, 40, lost=0.2)
    places = places_of(history)
    for (one, (left, right)), (other, (other_left, _)) in product(
        zip(history, places, strict=True), repeat=2
    ):
        assert right - left >= room_of(one)
        assert (one.due < other.began) == (right < other_left)


def test_drawing_is_well_formed_and_marks_what_contradicts_what() -> None:
    (violation,) = check(STALE)
    drawing = ET.fromstring(drawing_of(violation))  # noqa: S314 - our own output
    looks = [group.get("class") for group in drawing.iter("g")]
    assert looks == ["bar", "bar wrong", "bar wrong"]
    assert [text.text for text in drawing.iter("text")][-2:] == ["get", "→ a @3"]


def test_page_needs_nothing_from_elsewhere_and_runs_nothing() -> None:
    hostile = '<script src="http://example.org">&'
    (violation,) = check([put(0, hostile, 3), get(2)])
    page = page_of([violation])
    assert "&lt;script src=" in page
    assert not re.search(r"<script|<link|<img|@import|url\((?!#)|<[^>]+\son\w+=", page)


def test_history_is_read_as_it_was_written(tmp_path: Path) -> None:
    """This includes operations without an end time."""
    history = made_history(2, 300, lost=0.1)
    write_history(tmp_path / "history", history)
    assert read_history(tmp_path / "history") == history


def test_command_judges_files_and_leaves_a_page_beside_each(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The exit status is 1 if any of them is not linearizable."""
    right, wrong = tmp_path / "right.jsonl", tmp_path / "wrong.jsonl"
    write_history(right, [put(0, "a", 3), lost(put(2, "b", None)), get(4, "a", 3)])
    write_history(wrong, STALE)
    assert main([str(right)]) == 0
    assert main([str(wrong), str(right)]) == 1
    said = capsys.readouterr().out
    assert f"{right}: 3 operations on 1 keys, linearizable" in said
    assert "k: c4 found @3 after c2 had seen @5" in said
    assert "c4 found @3" in (tmp_path / "wrong.jsonl.html").read_text(encoding="utf-8")
    assert "<h1>Linearizable" in (tmp_path / "right.jsonl.html").read_text(encoding="utf-8")


def test_command_says_which_line_is_no_operation(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "torn"
    write_history(file, STALE)
    file.write_text(file.read_text(encoding="utf-8")[:-20], encoding="utf-8")
    assert main([str(file)]) == 2
    assert "line 3 is not an operation" in capsys.readouterr().err

"""Formatting and editing of text and values."""

from __future__ import annotations

import pytest

from anchor.tui.widgets.canvas import Picture
from anchor.tui.widgets.charts import bar, chart, sparkline
from anchor.tui.widgets.editor import Editor
from anchor.tui.widgets.line_input import Line
from anchor.tui.widgets.text import UNKNOWN, clip, milliseconds, shown, size, span, width_of
from anchor.tui.widgets.value_format import form_of, lines_of


def test_nothing_in_a_text_can_do_anything_to_the_terminal() -> None:
    """Keys and values may contain any bytes."""
    hostile = "a\x1b[2J\r\n\u202eb\udcff"
    assert shown(hostile) == "a\\x1b[2J\\r\\n\\u202eb\\xff"
    picture = Picture(60, 1)
    picture.put(0, 0, hostile)
    assert picture.lines()[0].isprintable()


def test_wide_characters_take_two_cells() -> None:
    assert width_of("计a") == 3
    assert clip("计算机", 4) == "计…"
    picture = Picture(4, 1)
    picture.put(0, 0, "a计算")
    assert picture.rows[0][3][0] == " "


def test_what_is_drawn_outside_a_picture_is_left_out() -> None:
    picture = Picture(6, 3)
    part = picture.part(1, 1, 3, 1)
    for x, y in ((-2, 0), (2, 0), (0, 1), (0, -1)):
        part.put(x, y, "abc")
    assert picture.lines() == ["", " c a", ""]


def test_numbers_are_short() -> None:
    assert [size(n) for n in (0, 999, 1000, 1 << 20, 250 << 30)] == [
        "0 B", "999 B", "1.0 KiB", "1.0 MiB", "250 GiB",
    ]  # fmt: skip
    assert [milliseconds(n) for n in (0.351, 4.21, 120.4, 2500, 400_000, None)] == [
        "0.35 ms", "4.2 ms", "120 ms", "2.5 s", "6 min", UNKNOWN,
    ]  # fmt: skip
    assert [span(n) for n in (12.9, 240, 7200, 9e5)] == ["12 s", "4 min", "2 h", "10 days"]


def test_charts_show_what_is_there_and_what_is_not_known() -> None:
    assert sparkline([0, 1, None, 4, 8]) == " ▁ ▄█"
    assert sparkline([0.001, 8]) == "▁█"
    assert chart([4, 8], 2) == [" █", "██"]
    assert bar(0.5, 4) == ("━━", "──")
    assert bar(0.999, 4) == ("━━━", "─")


@pytest.mark.parametrize(
    ("value", "form", "lines"),
    [
        (b'{"a": [1]}', "JSON", ["{", '  "a": [', "    1", "  ]", "}"]),
        (b"{no json", "text", ["{no json"]),
        (b"a\tb\nc", "text", ["a    b", "c"]),
        (b"\xffA", "hex", ["000000  ff 41                    .A"]),
        (b"", "text", [""]),
    ],
)
def test_a_value_is_shown_in_the_form_that_suits(value: bytes, form: str, lines: list[str]) -> None:
    assert form_of(value) == form
    assert [line.rstrip() for line in lines_of(value, form, 50)] == lines


def test_a_line_is_edited_as_in_a_shell() -> None:
    line = Line("one two")
    for key in ("ctrl-w", "3", "home", "delete", "O", "end", "left", "backspace", "ctrl-k"):
        assert line.press(key)
    assert line.text == "One"
    assert not line.press("f1")
    line.press("ctrl-u")
    assert line.text == ""


def test_text_of_several_lines_is_edited() -> None:
    editor = Editor("ab\ncd")
    for key in ("right", "enter", "x", "down", "home", "backspace", "tab"):
        editor.press(key)
    assert editor.text == "a\nxb    cd"

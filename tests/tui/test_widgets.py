"""Formatting and editing of text and values."""

from __future__ import annotations

import pytest

from anchor.conventions.units import format_short_size
from anchor.tui.canvas import Canvas
from anchor.tui.text import UNKNOWN, clip, escape, or_unknown, width_of
from anchor.tui.views.value_format import detect_format, format_value
from anchor.tui.widgets import LineInput, bar, chart, sparkline


def test_control_characters_are_escaped() -> None:
    """Keys and values may contain any bytes."""
    hostile = "a\x1b[2J\r\n\u202eb\udcff"
    assert escape(hostile) == "a\\x1b[2J\\r\\n\\u202eb\\xff"
    canvas = Canvas(60, 1)
    canvas.put(0, 0, hostile)
    assert canvas.lines()[0].isprintable()


def test_wide_characters_take_two_cells_and_are_never_split() -> None:
    assert width_of("计a") == 3
    assert clip("计算机", 4) == "计…"
    canvas = Canvas(4, 1)
    canvas.put(0, 0, "a计算")
    assert canvas.rows[0][3][0] == " "


def test_drawing_outside_a_canvas_is_clipped() -> None:
    canvas = Canvas(6, 3)
    part = canvas.part(1, 1, 3, 1)
    for x, y in ((-2, 0), (2, 0), (0, 1), (0, -1)):
        part.put(x, y, "abc")
    assert canvas.lines() == ["", " c a", ""]


def test_a_missing_number_is_shown_as_a_dash() -> None:
    assert [or_unknown(format_short_size, n) for n in (0, None)] == ["0 B", UNKNOWN]


def test_charts_show_small_values_and_leave_gaps_for_unknown_ones() -> None:
    assert sparkline([0, 1, None, 4, 8]) == " ▁ ▄█"
    assert sparkline([0.001, 8]) == "▁█"
    assert chart([4, 8], 2) == [" █", "██"]
    assert bar(0.5, 4) == ("━━", "──")
    assert bar(0.999, 4) == ("━━━", "─")


@pytest.mark.parametrize(
    ("value", "display_format", "lines"),
    [
        (b'{"a": [1]}', "JSON", ["{", '  "a": [', "    1", "  ]", "}"]),
        (b"{no json", "text", ["{no json"]),
        pytest.param(
            b"[" * 6000 + b"]" * 6000, "text", ["[" * 50] * 120 + ["]" * 50] * 120, id="deep"
        ),
        pytest.param(b"[" * 100 + b"]" * 100, "text", ["[" * 50] * 2 + ["]" * 50] * 2, id="nested"),
        (b"a\tb\nc", "text", ["a    b", "c"]),
        (b"\xffA", "hex", ["0000 ff 41                   .A"]),
        (b"", "text", [""]),
    ],
)
def test_the_display_format_of_a_value_is_detected(
    value: bytes, display_format: str, lines: list[str]
) -> None:
    assert detect_format(value) == display_format
    assert [line.rstrip() for line in format_value(value, display_format, 50)] == lines


def test_a_line_is_edited_with_shell_keys() -> None:
    line = LineInput("one two")
    for key in ("ctrl-w", "3", "home", "delete", "O", "end", "left", "backspace", "ctrl-k"):
        assert line.press(key)
    assert line.text == "One"
    assert not line.press("f1")
    line.press("ctrl-u")
    assert line.text == ""


def test_a_hex_dump_shows_every_byte_twice_at_any_width() -> None:
    value = bytes(range(65, 91)) * 3
    for width in range(9, 200):
        lines = format_value(value, "hex", width)
        assert max(map(len, lines)) <= width
        assert "".join(line.split()[-1] for line in lines).encode() == value
        assert bytes.fromhex("".join("".join(line.split()[1:-1]) for line in lines)) == value

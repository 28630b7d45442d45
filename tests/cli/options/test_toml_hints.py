"""Hints for configuration files that are not valid TOML."""

from __future__ import annotations

from pathlib import Path

import pytest

from anchor.cli.options.loader import read_file
from anchor.cli.options.options import NODE_OPTIONS


@pytest.mark.parametrize(
    ("written", "hint"),
    [
        ("id = n1", 'write id = "n1"'),
        ("id=n1  # the first", 'write id = "n1"'),
        ("ANCHOR_ID=n1", 'write ANCHOR_ID = "n1"'),
        ("port = 07001", "write port = 7001"),
        ("learner = yes", "write learner = true"),
        ("learner = off", "write learner = false"),
        ("learner = True", "write learner = true"),
        ("id = \u201cn1\u201d", "replace the typographic quotes with \" or '"),
        ("id\u00a0= 'n1'", "replace the no-break space with an ordinary space"),
        ("```toml", "that line is not a setting; remove it"),
        ("id: n1", 'use = instead of a colon, such as id = "node1"'),
        (
            'dir = "C:\\data"',
            "a backslash starts an escape sequence; put the text in single quotes",
        ),
        ('peers = "a:1", "b:2"', 'put several values in a list: ["host1:7001", "host2:7001"]'),
    ],
)
@pytest.mark.parametrize("before", ["", '# settings\r\nhost = "::1"\r\n'])
def test_invalid_line_gets_a_hint_after_the_parser_error(
    tmp_path: Path, written: str, hint: str, before: str
) -> None:
    assert error_for(tmp_path, (before + written + "\r\n").encode()).endswith(f"; {hint}")


def test_old_mac_and_json_files_are_recognized(tmp_path: Path) -> None:
    message = error_for(tmp_path, b'id = "n1"\rport = 7001\r')
    assert message.endswith("; save it with Unix or Windows line endings")
    message = error_for(tmp_path, b'{"id": "n1"}')
    assert message.endswith('; the file is JSON; write one setting per line, such as id = "node1"')


def error_for(directory: Path, content: bytes) -> str:
    """Return the one error for an invalid configuration file."""
    file = directory / "anchor.toml"
    file.write_bytes(content)
    problems: list[str] = []
    assert read_file(file, NODE_OPTIONS, problems) is None
    (line,) = problems
    assert "\n" not in line
    return line

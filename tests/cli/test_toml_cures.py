"""Settings files that are no TOML yet: the one line says how they become it."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from anchor.cli.config.loader import read_file
from anchor.cli.config.options import NODE_OPTIONS

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.parametrize(
    ("written", "cure"),
    [
        ("id = n1", 'write id = "n1"'),
        ("id=n1  # the first", 'write id = "n1"'),
        ("ANCHOR_ID=n1", 'write ANCHOR_ID = "n1"'),
        ("port = 07001", "write port = 7001"),
        ("learner = yes", "write learner = true"),
        ("learner = off", "write learner = false"),
        ("learner = True", "write learner = true"),
        ("id = \u201cn1\u201d", "these are typographic quotes; write \" or '"),
        ("id\u00a0= 'n1'", "there is a no-break space; type a blank in its place"),
        ("```toml", "that line is no setting; leave it out"),
        ("id: n1", 'a setting is written with =, like id = "node1"'),
        ('dir = "C:\\data"', "a backslash is an escape; put the text in single quotes"),
        ('peers = "a:1", "b:2"', 'several stand in a list: ["host1:7001", "host2:7001"]'),
    ],
)
@pytest.mark.parametrize("before", ["", '# settings\r\nhost = "::1"\r\n'])
def test_what_is_no_toml_says_how_to_write_it(
    tmp_path: Path, written: str, cure: str, before: str
) -> None:
    """Behind what the parser says, and on the same line."""
    assert complaint_of(tmp_path, (before + written + "\r\n").encode()).endswith(f"; {cure}")


def test_another_kind_of_file_is_named(tmp_path: Path) -> None:
    """JSON, and the encoding of an editor on Windows."""
    said = complaint_of(tmp_path, 'id = "n1"\r\n'.encode("utf-16"))
    assert said.endswith("; it is UTF-16, as Windows writes it; save it as UTF-8")
    said = complaint_of(tmp_path, b'id = "n1"\rport = 7001\r')
    assert said.endswith("; save it with the line ends of Unix or Windows")
    said = complaint_of(tmp_path, b'{"id": "n1"}')
    assert said.endswith('; it is JSON; a setting is written id = "node1", one a line')


def complaint_of(directory: Path, content: bytes) -> str:
    """Read a settings file that cannot be read."""
    file = directory / "anchor.toml"
    file.write_bytes(content)
    problems: list[str] = []
    assert read_file(file, NODE_OPTIONS, problems) is None
    (line,) = problems
    assert "\n" not in line
    return line

"""No value that ``install`` writes into a unit starts a line of its own."""

from pathlib import Path

import pytest

from anchor.cli.commands.installation.directories import check_path
from anchor.cli.serve.unit_file import quoted_program
from anchor.cli.terminal.errors import StartError


@pytest.mark.parametrize("line_break", ["\n", "\r"])
def test_a_path_with_a_line_break_is_refused(line_break):
    with pytest.raises(StartError, match=r"--dir /srv/a\\[nr]b: .* line break"):
        check_path("--dir", Path(f"/srv/a{line_break}b"))


def test_a_line_break_in_the_path_of_python_is_escaped():
    assert quoted_program("/opt/a\nb/python") == r'/usr/bin/env "/opt/a\nb/python"'

"""The systemd unit file."""

from __future__ import annotations

from pathlib import Path

from anchor.cli.systemd.unit import quoted, unit

EXAMPLE = Path(__file__).parents[3] / "examples" / "anchor.service"


def test_the_example_is_the_unit_that_install_writes() -> None:
    _, head, example = EXAMPLE.read_text().partition("[Unit]")
    command = example.partition("ExecStart=")[2].partition("\n# ")[0]
    assert head + example == unit(command)


def test_a_unit_allows_what_the_settings_need_and_no_more() -> None:
    text = unit("x", [Path("/srv/a b")], (7001, 443))
    assert 'ReadWritePaths=-"/srv/a b"\n' in text
    assert "AmbientCapabilities=CAP_NET_BIND_SERVICE\n" in text
    assert "Capabilities=CAP" not in unit("x", (), (7001, 8001))


def test_words_mean_themselves() -> None:
    assert quoted("/usr/bin/python3.11") == "/usr/bin/python3.11"
    assert quoted('/a b/%H/$X/"') == '"/a b/%%H/$$X/\\""'

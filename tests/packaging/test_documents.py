"""What a newcomer reads and copies is true."""

from __future__ import annotations

import configparser
import re
import shlex
import shutil
import subprocess
import threading
from typing import TYPE_CHECKING

import pytest

from anchor.cli import manual
from anchor.cli.config.options import NODE_OPTIONS, SUBCOMMAND_OPTIONS
from anchor.cli.help import OFFLINE_SUBCOMMANDS, SUBCOMMANDS
from anchor.cli.parse import RunNode, parse_command_line
from tests.packaging.conftest import ROOT
from tests.ports import consecutive_ports

if TYPE_CHECKING:
    from pathlib import Path

README = (ROOT / "README.md").read_text()
PAGES = sorted(manual.DIRECTORY.glob("*.md"))
SHOWN = [ROOT / "README.md", *PAGES, *ROOT.glob("tests/*.md"), *ROOT.glob(".github/*.md")]
EXAMPLES = ROOT / "examples"


def test_manual_lists_every_flag_and_no_other() -> None:
    """The table of flags is the table of options."""
    page = (manual.DIRECTORY / "flags.md").read_text()
    listed = set(re.findall(r"^\| `(--[a-z-]+)[ `]", page, re.MULTILINE)) - {"--version"}
    assert listed == {option.flag for option in NODE_OPTIONS}
    assert {option.flag for option in SUBCOMMAND_OPTIONS} <= set(re.findall(r"`(--[a-z-]+) ", page))


def test_manual_lists_every_verb() -> None:
    """Each with what it is for, or where that is told."""
    rows = re.findall(
        r"^\| (`.*) \|.*\|$", (manual.DIRECTORY / "flags.md").read_text(), re.MULTILINE
    )
    for verb in (*SUBCOMMANDS, "dashboard", *OFFLINE_SUBCOMMANDS):
        assert any(f"`{verb}" in row for row in rows), verb


def test_readme_names_the_two_commands_that_are_run_here() -> None:
    """.ci/run takes the command for the tests from the README, by its mark."""
    marked = re.findall(r"^<!-- (\w+) -->\n```sh\n(.*?)\n```$", README, re.MULTILINE | re.DOTALL)
    assert dict(marked).keys() == {"start", "tests"}
    assert dict(marked)["tests"] == "python3 -m tests"


def test_readme_leads_to_every_page_of_the_manual() -> None:
    """With the line that ``anchor help`` has on it."""
    rows = re.findall(r"^\| \[(\w+)\]\(anchor/manual/(\w+)\.md\) \| (.*) \|$", README, re.MULTILINE)
    assert {name: about for name, _, about in rows} == manual.pages()
    assert all(name == file for name, file, _ in rows)


def headings(document: Path) -> set[str]:
    """Name the places in a document that a link may lead to, as code hosts make them."""
    titles = re.findall(r"^#+ (.*)$", document.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}


@pytest.mark.parametrize("document", SHOWN, ids=lambda path: str(path.relative_to(ROOT)))
def test_links_lead_to_what_is_there(document: Path) -> None:
    """Files exist, and so do the headings in them; also files that are only named."""
    text = document.read_text()
    for name, heading in re.findall(r"\]\((?!https?:)([^)#]*)#?([^)]*)\)", text):
        target = document.parent / name if name else document
        assert target.exists(), name
        assert not heading or heading in headings(target), f"{name}#{heading}"
    for name in re.findall(r"`((?:tests|examples|anchor|\.ci)/[\w./]*)`", text):
        assert (ROOT / name).exists(), name


@pytest.mark.parametrize("document", [ROOT / "README.md", *PAGES], ids=lambda path: path.stem)
def test_documents_keep_their_lines_short(document: Path) -> None:
    """Readable in a terminal, tables and commands too."""
    for line in document.read_text().splitlines():
        assert len(line) <= 100, line


def test_example_configuration_and_unit_make_one_cluster_of_three_hosts() -> None:
    """The same two files on all hosts: each node is told of the two others."""
    unit = configparser.ConfigParser(interpolation=None)
    unit.read(EXAMPLES / "anchor.service")
    hosts = ("host1", "host2", "host3")
    for host in hosts:
        command = unit["Service"]["ExecStart"].replace("\\\n", " ").replace("%H", host)
        installed = command.replace("/etc/anchor/anchor.toml", str(EXAMPLES / "anchor.toml"))
        plan = parse_command_line(shlex.split(installed)[1:], {}, "anchor")
        assert isinstance(plan, RunNode), plan
        assert plan.warnings == ()
        settings = plan.settings
        assert (settings.node_id, settings.address) == (host, f"{host}:7001")
        assert settings.peers == tuple(f"{other}:7001" for other in hosts if other != host)
        assert settings.bootstrap_expect == len(hosts)
        assert settings.election_timeout_ms == 2000


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd-analyze")
def test_example_unit_is_understood_by_systemd(tmp_path: Path) -> None:
    """Systemd finds nothing wrong in examples/anchor.service, and little that it leaves open."""
    program = tmp_path / "anchor.pyz"
    program.write_text("#!/bin/sh\n")
    program.chmod(0o755)
    unit = (EXAMPLES / "anchor.service").read_text()
    (tmp_path / "anchor.service").write_text(
        unit.replace("/usr/local/bin/anchor.pyz", str(program))
    )
    command: list[str | Path] = ["systemd-analyze", "verify", tmp_path / "anchor.service"]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    complaints = [line for line in result.stderr.splitlines() if "anchor.service" in line]
    assert complaints == []
    judge = ["systemd-analyze", "security", "--offline=yes", "--threshold=20", command[-1]]
    judged = subprocess.run(judge, capture_output=True, text=True, check=False)
    assert judged.returncode == 0, judged.stdout[-200:] + judged.stderr


def test_example_that_kills_the_leader_works(pyz: Path) -> None:
    """examples/kill_the_leader.sh does what it says, from nothing to nothing."""
    command: list[str | Path] = [EXAMPLES / "kill_the_leader.sh", pyz, str(consecutive_ports(3))]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as script:
        stopper = threading.Timer(120, script.terminate)  # it cleans up after itself
        stopper.start()
        output, _ = script.communicate()
        stopper.cancel()
    assert script.returncode == 0, output
    assert "motto: lose a node, keep the data" in output
    assert "answered-by: the remaining nodes" in output

"""The example configuration, systemd unit and failover script work."""

from __future__ import annotations

import configparser
import re
import shlex
import shutil
import subprocess
import threading
from pathlib import Path

import pytest

from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import RunNode
from tests.support.packaging.built_file import ROOT
from tests.support.ports import consecutive_ports
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.extended

EXAMPLES = ROOT / "examples"


def test_example_configuration_and_unit_make_one_cluster_of_three_hosts() -> None:
    """With the same two files on every host, each node gets the other two as peers."""
    unit = configparser.ConfigParser(interpolation=None, strict=False)  # systemd repeats keys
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


def test_the_manuals_config_file_equals_its_flags(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    page = (ROOT / "anchor/manual/deploy.md").read_text().replace("\\\n", "")
    (toml,) = re.findall(r"<!-- anchor.toml -->\n```toml\n(.*?)```", page, re.DOTALL)
    monkeypatch.chdir(create_pki(tmp_path / "secure", "node1"))
    Path("anchor.toml").write_text(toml)
    lines = re.findall(r"^\./anchor\.pyz (--.*)", page, re.MULTILINE)
    with_flags, with_file = (parse_command_line(shlex.split(line), {}, "anchor") for line in lines)
    assert isinstance(with_flags, RunNode), with_flags
    assert isinstance(with_file, RunNode), with_file
    assert with_file.settings == with_flags.settings


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd-analyze")
def test_example_unit_passes_systemd_analyze(tmp_path: Path) -> None:
    """The unit is valid, and its exposure score is low."""
    program = tmp_path / "anchor.pyz"
    program.write_text("#!/bin/sh\n")
    program.chmod(0o755)
    unit = (EXAMPLES / "anchor.service").read_text()
    (tmp_path / "anchor.service").write_text(
        unit.replace("/usr/local/bin/anchor.pyz", str(program))
    )
    command: list[str | Path] = ["systemd-analyze", "verify", tmp_path / "anchor.service"]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    warnings = [line for line in result.stderr.splitlines() if "anchor.service" in line]
    assert warnings == []
    security = ["systemd-analyze", "security", "--offline=yes", "--threshold=20", command[-1]]
    audit = subprocess.run(security, capture_output=True, text=True, check=False)
    assert audit.returncode == 0, audit.stdout[-200:] + audit.stderr


def test_example_that_kills_the_leader_works(pyz: Path) -> None:
    command: list[str | Path] = [EXAMPLES / "kill_the_leader.sh", pyz, str(consecutive_ports(3))]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as script:
        stopper = threading.Timer(120, script.terminate)  # the script cleans up on SIGTERM
        stopper.start()
        output, _ = script.communicate()
        stopper.cancel()
    assert script.returncode == 0, output
    assert "motto: lose a node, keep the data" in output
    assert "answered-by: the remaining nodes" in output

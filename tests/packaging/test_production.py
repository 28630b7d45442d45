"""The manual's way to production works as typed: over ssh, under systemd and with Prometheus."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.packaging.built_file import ROOT
from tests.packaging.ssh_hosts import HOME, USER, Site
from tests.packaging.systemd_machine import Machine, why_unavailable
from tests.support.waiting import eventually

SKIP_REASON = why_unavailable()
pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(SKIP_REASON is not None, reason=str(SKIP_REASON)),
]

MAX_COMMANDS = 12
BUSY_MACHINE_CHECKS = {"disk_latency", "round_trips"}

_BLOCK = re.compile(r"^```(sh|console)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_COMMAND = re.compile(r"for (?s:.*?)\bdone$|(?:.*\\\n)*.+", re.MULTILINE)
_TRANSCRIPT = re.compile(r"^\$ (.*)\n((?:[^$].*\n)*)", re.MULTILINE)


def sections(page: str) -> Iterator[tuple[str, list[tuple[str, str | None]]]]:
    """Yield each heading that has commands, with those and the output that the page shows."""
    for section in (ROOT / f"anchor/manual/{page}.md").read_text().split("\n## "):
        commands: list[tuple[str, str | None]] = []
        for language, block in _BLOCK.findall(section):
            if language == "console":
                commands += _TRANSCRIPT.findall(block)
            else:
                commands += [(command, None) for command in _COMMAND.findall(block)]
        if commands:
            yield section.partition("\n")[0], commands


class Reader:
    """Types the page's commands in order, as an ordinary user of the administrator's machine."""

    def __init__(self, site: Site) -> None:
        self._machine = site.workstation
        self._shell_state = ""
        self.unread = list(sections("production"))
        self.typed: list[str] = []

    def follow(self, heading: str) -> str:
        """Run the next section, which must have this heading. Return its output."""
        found, commands = self.unread.pop(0)
        assert found == heading
        outputs = []
        for command, shown in commands:
            started = time.monotonic()
            output = self.run(command)
            print(f"$ {command}\n{output}({time.monotonic() - started:.1f} s)")
            assert shown is None or output.strip() == shown.strip()
            self.typed.append(command)
            outputs.append(output)
        return "".join(outputs)

    def run(self, command: str) -> str:
        """Run a command that must succeed, and return its output."""
        if command.endswith("&"):  # it would keep the pipes open
            command = f"exec &>background.log\n{command} echo $! >background.pid"
        script = f"cd\n{self._shell_state}{command}"
        login = "setpriv", f"--reuid={USER}", f"--regid={USER}", "--init-groups", "--reset-env"
        done = self._machine.run(*login, "bash", "-ec", script)
        assert done.returncode == 0, (command, done.stdout, done.stderr)
        if command.startswith(("export ", "umask ")):
            self._shell_state += f"{command}\n"
        return done.stdout

    def prometheus(self, route: str) -> Any:
        """Return the data of a route of Prometheus's API, or nothing while it starts."""
        self.run("kill -0 $(cat background.pid)")
        response = self.run(f"curl --silent --fail 'localhost:9090/api/v1/{route}' || true")
        return json.loads(response)["data"] if response else {}

    def healthy_targets(self) -> set[str]:
        """Return the URLs whose last scrape has succeeded."""
        targets = self.prometheus("targets").get("activeTargets", [])
        return {target["scrapeUrl"] for target in targets if target["health"] == "up"}


def findings(report: str) -> set[str]:
    """Return the checks of ``doctor`` that have not passed."""
    return set(re.findall(r"^(?:WARN|FAIL) +(\w+)", report, re.MULTILINE)) - BUSY_MACHINE_CHECKS


def log(host: Machine) -> str:
    """Return the log of a host's node."""
    return host.run("journalctl", "--unit=anchor", "--output=cat").stdout


def starts(site: Site) -> list[int]:
    """Return how often the node has started on each host."""
    return [log(host).count("starting anchor") for host in site.hosts.values()]


@pytest.fixture
def site(tmp_path: Path, pyz: Path, pyz_cache: Path) -> Iterator[Site]:
    with Site(tmp_path, pyz, pyz_cache) as started:
        started.start()
        yield started
        print(started.workstation.run("cat", f"{HOME}/background.log").stdout)
        for host in started.hosts.values():
            print(log(host))


def check_setup(site: Site, reader: Reader) -> None:
    reader.follow("Creating the certificates")
    reader.follow("Installing the nodes")
    reader.follow("Creating a token for an application")
    reader.follow("Setting up the alerts")
    assert findings(reader.follow("Checking the cluster")) == set()
    assert len(reader.typed) <= MAX_COMMANDS
    for command in reader.typed:
        assert command.startswith("for n in 1 2 3;") or not re.search(r"&&|[;|]", command)
    assert starts(site) == [1, 1, 1]

    targets = {f"https://host{number}:8001/metrics" for number in site.hosts}
    eventually("all targets are up", lambda: reader.healthy_targets() == targets)
    printed = yaml.safe_load(reader.run("cat alerts.yml"))["groups"]
    loaded = reader.prometheus("rules")["groups"]
    assert sum(len(group["rules"]) for group in loaded) == sum(len(g["rules"]) for g in printed) > 0

    reader.follow("Writing a first key")
    assert reader.run("stat -c %a billing.token anchor.token").split() == ["600", "600"]
    assert "forbidden" in reader.run("! ./anchor.pyz put app/x 1 --token-file billing.token 2>&1")


def check_renewal(site: Site, reader: Reader) -> None:
    """The page links to this section of another."""
    for command, _ in dict(sections("security"))["Renewing certificates"]:
        reader.run(command)
    for host in site.hosts.values():
        eventually("it is renewed", lambda host=host: "loaded a new certificate" in log(host))
    assert starts(site) == [1, 1, 1]


def check_upgrade(site: Site, reader: Reader) -> None:
    """The new file differs only in its zip comment, so that the nodes need not unpack it."""
    change = "with zipfile.ZipFile('anchor.pyz', 'a') as file: file.comment = b'new'"
    reader.run(f'python3 -c "import zipfile\n{change}"')
    assert "All hosts run" in reader.follow("Upgrading")
    new = reader.run(f"sha256sum <{HOME}/anchor.pyz")
    for host in site.hosts.values():
        assert host.run("sh", "-c", "sha256sum </usr/local/bin/anchor.pyz").stdout == new
    assert starts(site) == [2, 2, 2]


def check_replacement(site: Site, reader: Reader) -> None:
    site.hosts[3].power_off()
    reader.run("./anchor.pyz put app/late written-without-host3 --timeout 2m")
    site.add_host(3)
    assert "Install the other nodes" not in reader.follow("Replacing a lost host")
    assert findings(reader.run("./anchor.pyz doctor")) == set()
    assert reader.run("./anchor.pyz get app/late --endpoints host3:8001") == "written-without-host3"


def check_restore(site: Site, reader: Reader) -> None:
    export = "anchor.pyz", "export", "--archive=/mnt/nas/backups"
    eventually("both keys are archived", lambda: "app/late" in site.hosts[1].run(*export).stdout)
    cluster = (
        "curl -sf --cacert ca.crt --oauth2-bearer $(cat anchor.token) https://host2:8001/status"
    )
    before = json.loads(reader.run(cluster))["cluster_id"]
    reader.follow("Restoring from the backups")
    assert json.loads(reader.run(cluster))["cluster_id"] != before
    assert reader.run("./anchor.pyz get app/late --endpoints host3:8001") == "written-without-host3"
    assert findings(reader.run("./anchor.pyz doctor")) == set()


def test_the_page_leads_to_production_and_through_an_upgrade_a_loss_and_a_restore(site):
    reader = Reader(site)
    check_setup(site, reader)
    check_renewal(site, reader)
    check_upgrade(site, reader)
    check_replacement(site, reader)
    check_restore(site, reader)
    assert reader.unread == []

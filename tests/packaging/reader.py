"""Types the manual's commands on the machines of a ``Site``."""

from __future__ import annotations

import json
import re
import shlex
import time
from collections.abc import Iterator
from typing import Any

from tests.packaging.ssh_hosts import USER, Site
from tests.packaging.systemd_machine import Machine
from tests.support.packaging.built_file import ROOT

_BLOCK = re.compile(r"^```(sh|console)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
COMMAND = re.compile(r"for (?s:.*?)\bdone$|(?:.*(?:\\|&&)\n)*.+", re.MULTILINE)
_TRANSCRIPT = re.compile(r"^\$ (.*)\n((?:[^$].*\n)*)", re.MULTILINE)


def sections(page: str) -> Iterator[tuple[str, list[tuple[str, str | None]]]]:
    """Yield each heading that has commands, with those and the output that the page shows."""
    for section in (
        (ROOT / f"anchor/manual/{page}.md").read_text().replace("\n### ", "\n## ").split("\n## ")
    ):
        commands: list[tuple[str, str | None]] = []
        for language, block in _BLOCK.findall(section):
            if language == "console":
                commands += _TRANSCRIPT.findall(block)
            else:
                commands += [(command, None) for command in COMMAND.findall(block)]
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
            output = self.run(command, with_errors=shown is None)
            print(f"$ {command}\n{output}({time.monotonic() - started:.1f} s)")
            assert shown is None or output.strip() == shown.strip()
            self.typed.append(command)
            outputs.append(output)
        return "".join(outputs)

    def run(self, command: str, *, with_errors: bool = False) -> str:
        """Run a command that must succeed, and return its output."""
        if command.endswith("&"):  # it would keep the pipes open
            command = f"exec &>background.log\n{command} echo $! >background.pid"
        script = f"cd\n{self._shell_state}{command}"
        login = "setpriv", f"--reuid={USER}", f"--regid={USER}", "--init-groups", "--reset-env"
        done = self._machine.run(*login, "bash", "-ec", script)
        assert done.returncode == 0, (command, done.stdout, done.stderr)
        if command.startswith("export "):
            self._shell_state += f"{command}\n"
        return done.stdout + done.stderr if with_errors else done.stdout

    def run_on(self, number: int, command: str) -> str:
        """Run a command that must succeed on a host, and return its output and errors."""
        return self.run(f"ssh host{number} {shlex.quote(command)} 2>&1")

    def prometheus(self, route: str) -> Any:
        """Return the data of a route of Prometheus's API, or nothing while it starts."""
        self.run("kill -0 $(cat background.pid)")
        response = self.run(f"curl --silent --fail 'localhost:9090/api/v1/{route}' || true")
        return json.loads(response)["data"] if response else {}

    def healthy_targets(self) -> set[str]:
        """Return the URLs whose last scrape has succeeded."""
        targets = self.prometheus("targets").get("activeTargets", [])
        return {target["scrapeUrl"] for target in targets if target["health"] == "up"}


def log(host: Machine) -> str:
    """Return the log of a host's node."""
    return host.run("journalctl", "--unit=anchor", "--output=cat").stdout


def starts(site: Site) -> list[int]:
    """Return how often the node has started on each host."""
    return [log(host).count("starting anchor") for host in site.hosts.values()]

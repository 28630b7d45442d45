"""``example``: prints the files that monitor and upgrade a cluster.

``anchor/examples`` has symbolic links to the files, which every build replaces with their contents.
The files themselves are below the repository's ``examples``, so that a copy of the Helm chart alone
is complete.
"""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli.parse.subcommands import Subcommand, WithoutClient
from anchor.cli.terminal import output
from anchor.client.http.credentials import find_credentials
from anchor.conventions.text import printable
from anchor.system import interpreter

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.cli.parse.subcommands import CommandLine

DIRECTORY = Path(__file__).parents[3] / "examples"
FILES = {"alerts": "alerts.yml", "grafana": "grafana-dashboard.json", "upgrade": "upgrade.sh"}
NAMES = ("alerts", "prometheus", "grafana", "upgrade")

_PROMETHEUS = """\
# Prometheus configuration for anchor. The files that it names belong in the same directory.
# `anchor.pyz help monitoring` shows how to create them.

global:
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: anchor  # the alerts depend on this name
    scrape_interval: 5s
"""
_TLS = """\
    scheme: https
    tls_config:
      ca_file: ca.crt
"""
_TOKEN = """\
    authorization:
      credentials_file: anchor.token
"""  # noqa: S105 - the name of a file


def run(plan: RunSubcommand) -> int:
    """Print the file."""
    (name,) = plan.operands
    if name in FILES:
        output.write(interpreter.read_file(str(DIRECTORY / FILES[name])))
    else:
        os.environ.update(plan.variables)
        output.write(prometheus_configuration(plan.endpoints).encode())
    return output.OK


def prometheus_configuration(endpoints: Sequence[str]) -> str:
    """Return a ``prometheus.yml``, which uses TLS and a token if a client would use them."""
    resolved, credentials = find_credentials(tuple(endpoints), {})
    text = _PROMETHEUS
    if credentials and not all(each.startswith("http://") for each in resolved):
        text += _TLS + _TOKEN
    elif credentials and credentials.plaintext_authorization()[0]:  # after `auth enable`
        text += _TOKEN
    return text + "    static_configs:\n" + "".join(map(_target, resolved))


def _target(endpoint: str) -> str:
    """Return the entry of ``static_configs`` for an endpoint, which may have a proxy's path."""
    location = endpoint.rpartition("://")[2]
    address, _, path = location.partition("/")
    entry = f"      - targets: {json.dumps([address])}\n"
    if path:
        labels = {"instance": location, "__metrics_path__": f"/{path}/metrics"}
        entry += f"        labels: {json.dumps(labels)}\n"
    return entry


def _check(line: CommandLine) -> Iterator[str]:
    if len(line.operands) == 1 and line.operands[0] not in NAMES:
        yield f"example: {printable(line.operands[0], 60)}: must be one of {', '.join(NAMES)}"


SUBCOMMANDS = {
    "example": Subcommand(
        WithoutClient(run), (1, 1),
        "Prints a file, and needs no running cluster:\n"
        "  alerts      the alert rules for Prometheus, to be saved as alerts.yml\n"
        "  prometheus  a prometheus.yml that scrapes --endpoints and loads alerts.yml\n"
        "  grafana     a dashboard to import into Grafana\n"
        "  upgrade     a bash script that upgrades one host at a time over ssh\n\n"
        "With https:// endpoints, a CA or a token, the scrape uses TLS. It then reads ca.crt and "
        "anchor.token from the directory of prometheus.yml.",
        examples=(
            "anchor.pyz example alerts > alerts.yml",
            "anchor.pyz example prometheus --endpoints host1:8001,host2:8001,host3:8001",
            "anchor.pyz example upgrade > upgrade.sh",
        ),
        page="monitoring", check=_check, choices=NAMES,
    ),
}  # fmt: skip

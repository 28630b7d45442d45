"""Reads the findings of real nodes, and runs their commands in a shell as an operator would."""

import json
import os
import re
import shlex
import ssl
import subprocess
import sys
from pathlib import Path

from anchor.cli.parse.actions import RunNode, UsageErrors
from anchor.cli.parse.parser import parse_command_line
from tests.support.cli.processes import run
from tests.support.cluster.processes import command
from tests.support.waiting import eventually

EXPECTED = {"tls", "backups"}  # the warnings of a healthy cluster without either
VARIABLES = {
    "BACKUP_RECIPIENT": "age1lgcpjzde4xw3ywqkpy2uqy8tcg6rkexjcwte0nvnaupgy94c5v5slyqjnv",
    "BACKUP_THEN": "true", "BACKUP_TO": "/backups", "CA": "ca.crt", "CHART": "chart", "DIR": "/d",
    "ENDPOINTS": "localhost:1", "NEW_HOST": "host9", "RELEASE": "anchor", "VOLUME": "/volume",
    "WITNESS": "/nas/other", "NAME": "monitoring",
}  # fmt: skip
# What a service's file would have.
_INSTALLED = {"ANCHOR_ID": "installed", "ANCHOR_SECURE": "/secure", "ANCHOR_BACKUP_TO": "/backups"}
_OWN_PROGRAM = re.compile(
    rf"{re.escape(sys.executable)} (-m anchor|\S+)|(?<!\S)(?<!sudo )/\S+\.pyz"
)
_SUDO_PROGRAMS = ("/usr/local/bin/anchor.pyz", "./anchor.pyz")  # RHEL's sudo needs a path
_PROGRAMS = ("anchor.pyz", "sudo", "ls", "mv", "mkdir", "helm", "kubectl", "etcdctl")


def commands_in(line, programs=_PROGRAMS, cwd=None, **variables):
    """Run a line in a shell, and return the arguments of these programs instead of running them."""
    line = _OWN_PROGRAM.sub("anchor.pyz", line)
    aliases = "".join(f"alias {name}='record {name}'\n" for name in programs)
    script = f'record() {{ printf "%s\\0" "$@" >&2; printf "\\1" >&2; }}\n{aliases}{line}'
    environment = {"PATH": os.environ["PATH"], **VARIABLES, **variables}
    done = subprocess.run(
        ["sh", "-c", script], env=environment, cwd=cwd, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, (line, done.stderr)
    return [each.split("\0")[:-1] for each in done.stderr.split("\1")[:-1]]


def plans_of(line):
    """Return the plans of anchor's own commands in a line. All of them must be valid."""
    plans = []
    for words in commands_in(line):
        if words[0] == "sudo" and words[2:3] == ["install"]:
            assert words[1] in _SUDO_PROGRAMS, line
            plans.append(parse_command_line(words[2:], _INSTALLED, "anchor.pyz"))
        elif words[0] == "anchor.pyz":
            plans.append(parse_command_line(words[1:], {}, "anchor.pyz"))
    assert not [plan for plan in plans if isinstance(plan, UsageErrors)], (line, plans)
    return plans


def examine(node):
    status, _, body = node.request("GET", "/doctor")
    assert status == 200, body
    return json.loads(body)


def problems_in(document):
    return [finding for finding in document["findings"] if finding["result"] != "pass"]


def failing(node):
    """Return the names of the checks that do not pass."""
    return {finding["check"] for finding in problems_in(examine(node))}


def wait_for(node, check, result, containing=""):
    """Wait for a finding, and return it."""

    def find():
        findings = (each for each in examine(node)["findings"] if each["check"] == check)
        matches = (each for each in findings if each["result"] == result)
        return next((each for each in matches if containing in each["message"]), None)

    return eventually(f"{check} is {result}", find, poll_seconds=0.25)


def doctor(nodes, *arguments, **environ):
    endpoints = ",".join(f"127.0.0.1:{node.http_port}" for node in nodes)
    return run("doctor", "--endpoints", endpoints, *map(str, arguments), **environ)


def apply(finding, cluster, environment=None, **variables):
    """Run a finding's command in the cluster's directory.

    A node that the command starts is stopped first, as the advice says.
    """
    directory = cluster.nodes[0].log_path.parent
    by_id = {node.node_id: node for node in cluster.nodes}
    for plan in plans_of(finding["command"]):
        if isinstance(plan, RunNode) and (node := by_id[plan.settings.node_id]).process:
            node.stop()
    variables = {name: str(value) for name, value in variables.items()}
    for _, *words in commands_in(finding["command"], ["anchor.pyz"], directory, **variables):
        plan = parse_command_line(words, {}, "anchor.pyz")
        if isinstance(plan, RunNode):
            start(by_id[plan.settings.node_id], words, environment)
        else:
            # ``secure new`` would make its directory the default of all later tests.
            environ = {"XDG_CONFIG_HOME": str(directory)} if words[0] == "secure" else {}
            done = run(*words, cwd=directory, **environ)
            assert done.returncode == 0, (shlex.join(words), done.stderr)


def start(node, words, environment=None):
    """Start a node with exactly these arguments."""
    directory = node.log_path.parent
    words = [str(directory / each) if each.startswith("./") else each for each in words]
    if "--secure" in words:
        certificates = Path(words[words.index("--secure") + 1]).parent
        node.tls_context = ssl.create_default_context(cafile=certificates / "ca.crt")
        node.token = (certificates / "admin.token").read_text().strip()
    node.start_command([*command(), *words], environment)
    eventually(f"{node.node_id} responds", lambda: node.has_exited or node.status())
    assert not node.has_exited, node.log_path.read_text()[-2000:]

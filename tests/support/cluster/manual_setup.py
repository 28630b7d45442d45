"""Starts a secure cluster by running the commands in the manual."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.cluster.processes import ROOT, Cluster, command
from tests.support.cluster.secure import make_secure


@contextmanager
def cluster_from_manual(directory: Path, *flags: str) -> Iterator[Cluster]:
    """Run the setup commands of the manual's security page, with free ports and extra ``flags``.

    The nodes start one by one instead of with ``--cluster``, so that a test can control each.
    Requests to the yielded nodes use the administrator's token.
    """
    setup, usage = map(str.splitlines, shell_blocks("security", "Trying it on one machine"))
    cluster = Cluster(directory / "data", 3)
    environ = shell_environment(directory, cluster)
    try:
        create_certificates, start_all = setup
        assert start_all == "./anchor.pyz --cluster 3 --secure ./secure --dir ./data-tls"
        subprocess.run(["sh", "-c", create_certificates], cwd=directory, env=environ, check=True)
        for number, node in enumerate(cluster.nodes, 1):
            name = node.node_id
            peers = "--peers localhost:7001" if number > 1 else ""
            line = f"./anchor.pyz --id {name} --port 700{number} --secure ./secure/{name} {peers}"
            make_secure(node, directory / "secure", *flags)
            extra_flags = shlex.join(["--http-port", str(node.http_port), *flags])
            arguments = arguments_of(f"{with_ports_of(cluster, line)} {extra_flags}")
            node.start_command(arguments, environ, directory)
        if shutil.which("curl"):
            script = with_ports_of(cluster, "\n".join(["set -e", *usage]))
            result = subprocess.run(
                ["sh", "-c", script], cwd=directory, env=environ, capture_output=True, check=False
            )
            assert result.stdout == b"OK\nOK19", result.stderr
        cluster.wait_until_healthy()
        yield cluster
    finally:
        print(cluster.logs())
        cluster.kill_all()


def shell_environment(directory: Path, cluster: Cluster) -> dict[str, str]:
    """Create ``anchor.pyz`` in a directory; return the environment for the manual's commands."""
    (directory / "anchor.pyz").write_text(f'#!/bin/sh\nexec {shlex.join(command())} "$@"\n')
    (directory / "anchor.pyz").chmod(0o755)
    return {
        **os.environ,
        "PYTHONPATH": str(ROOT),
        "XDG_CONFIG_HOME": str(directory / "configuration"),
        "ANCHOR_ENDPOINTS": f"localhost:{cluster.nodes[0].http_port}",
    }


def plain_arguments(line: str) -> list[str] | None:
    """Return arguments that can be forked, if the line runs ``./anchor.pyz`` and needs no shell."""
    found = re.fullmatch(r"\./anchor\.pyz ([\w ./:,=-]+)", line)
    return [*command(), *found[1].split()] if found else None


def arguments_of(line: str) -> list[str]:
    """Return the arguments of a process that becomes this shell command."""
    return plain_arguments(line) or ["sh", "-c", f"exec {line}"]


def shell_blocks(page: str, heading: str) -> list[str]:
    """Return the shell blocks in a section of a manual page, with continued lines joined."""
    text = (ROOT / f"anchor/manual/{page}.md").read_text()
    section = text.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    blocks = re.findall(r"^```sh\n(.*?)\n```$", section, re.MULTILINE | re.DOTALL)
    return [block.replace("\\\n", "") for block in blocks]


def with_ports_of(cluster: Cluster, text: str) -> str:
    """Replace the manual's ports, 7001 and 8001 upwards, with those of the cluster's nodes."""
    ports = {}
    for number, node in enumerate(cluster.nodes, 1):
        ports |= {f"700{number}": node.port, f"800{number}": node.http_port}
    return re.sub(r"\b[78]00\d\b", lambda found: str(ports[found[0]]), text)

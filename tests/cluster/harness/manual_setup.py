"""Starts a secure cluster by running the commands in the manual."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
from contextlib import contextmanager
from typing import TYPE_CHECKING

from tests.cluster.harness.secure import make_secure
from tests.cluster.processes import ROOT, Cluster, command

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@contextmanager
def cluster_from_manual(directory: Path, *flags: str) -> Iterator[Cluster]:
    """Run the setup commands of the manual's security page, with free ports and extra ``flags``.

    Requests to the yielded nodes use the administrator's token.
    """
    setup, usage = _blocks("Trying it on one machine")
    cluster = Cluster(directory / "data", 3)
    (directory / "anchor.pyz").write_text(f'#!/bin/sh\nexec {shlex.join(command())} "$@"\n')
    (directory / "anchor.pyz").chmod(0o755)
    environ = {
        **os.environ,
        "PYTHONPATH": str(ROOT),
        "XDG_CONFIG_HOME": str(directory / "configuration"),
        "ANCHOR_ENDPOINTS": f"localhost:{cluster.nodes[0].http_port}",
    }
    try:
        create_certificates, *start_commands = setup
        subprocess.run(["sh", "-c", create_certificates], cwd=directory, env=environ, check=True)
        for node, line in zip(cluster.nodes, start_commands, strict=True):
            make_secure(node, directory / "secure", *flags)
            node.directory.parent.mkdir(exist_ok=True)
            extra_flags = shlex.join(["--http-port", str(node.http_port), *flags])
            script = f"exec {_with_ports_of(cluster, line)} {extra_flags}"
            with node.log_path.open("ab") as log:
                node.process = subprocess.Popen(
                    ["sh", "-c", script], cwd=directory, env=environ, stdout=log, stderr=log
                )
        if shutil.which("curl"):
            script = _with_ports_of(cluster, "\n".join(["set -e", *usage]))
            result = subprocess.run(
                ["sh", "-c", script], cwd=directory, env=environ, capture_output=True, check=False
            )
            assert result.stdout == b"OK\nOK19", result.stderr
        cluster.wait_until_healthy()
        yield cluster
    finally:
        print(cluster.logs())
        cluster.kill_all()


def _blocks(heading: str) -> list[list[str]]:
    """Return the commands of each shell block in a section of the page."""
    page = (ROOT / "anchor/manual/security.md").read_text()
    section = page.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    blocks = re.findall(r"^```sh\n(.*?)\n```$", section, re.MULTILINE | re.DOTALL)
    return [block.replace("\\\n", "").splitlines() for block in blocks]


def _with_ports_of(cluster: Cluster, text: str) -> str:
    for number, node in enumerate(cluster.nodes, 1):
        text = text.replace(f"700{number}", str(node.port))
        text = text.replace(f"800{number}", str(node.http_port))
    return text

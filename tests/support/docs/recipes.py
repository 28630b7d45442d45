"""Adapts the manual's recipes for ``host1`` to ``host3`` to a cluster with TLS on this machine."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from anchor.cli.usage import manual
from anchor.security import pki_directory
from tests.support.cli.processes import run
from tests.support.cluster.processes import Cluster, NodeProcess
from tests.support.cluster.secure import running_secure_cluster


class Recipes:
    """The recipes of the manual for running nodes, whose certificates are in ``secure``."""

    def __init__(self, nodes: Sequence[NodeProcess], secure: Path) -> None:
        self.nodes = nodes
        self.ca = secure / "ca.crt"
        self._secure = secure

    @property
    def variables(self) -> dict[str, str]:
        """The environment variables of the administrator's subcommands."""
        return {
            "ANCHOR_ENDPOINTS": ",".join(node.url for node in self.nodes),
            "ANCHOR_CA": str(self.ca),
            "ANCHOR_TOKEN_FILE": str(self._secure / "admin.token"),
        }

    def new_token(self, page: str, user: str) -> str:
        """Run the page's command that creates this user's token, and return the token."""
        (line,) = re.findall(rf"^\./anchor\.pyz (token new {user} .*)", _text(page), re.MULTILINE)
        result = run(*shlex.split(line), **self.variables)
        assert result.returncode == 0, result.stderr
        return str(result.stdout.decode().strip())

    def configuration(self, page: str, name: str, user: str = "") -> str:
        """Return a code block with the nodes' addresses, the CA's path and the token of ``user``.

        ``name`` is in the HTML comment before the block, or in the comment on its first line.
        """
        start = rf"<!-- {name} -->\n```\w*\n|```\w*\n# {name}\b[^\n]*\n"
        text: str
        (text,) = re.findall(rf"(?:{start})(.*?)```", _text(page), re.DOTALL)
        for number, node in enumerate(self.nodes, 1):
            text = text.replace(f"host{number}:8001", f"{node.host}:{node.http_port}")
        text = re.sub(r"\S*\bca\.crt\b", str(self.ca), text)
        return text.replace("TOKEN", self.new_token(page, user)) if user else text


@contextmanager
def running_three_hosts(directory: Path) -> Iterator[tuple[Cluster, Recipes]]:
    """Run three nodes with the certificates of ``secure new --node node1=host1 …``."""
    secure = directory / "secure"
    pki_directory.create(secure, {f"node{number}": [f"host{number}"] for number in (1, 2, 3)})
    with running_secure_cluster(secure, 3) as cluster:
        yield cluster, Recipes(cluster.nodes, secure)


def _text(page: str) -> str:
    return (manual.DIRECTORY / f"{page}.md").read_text()

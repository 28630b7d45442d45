"""Chooses the TLS files of each port.

A port's own options override the ``--tls-*`` options, which override the files in ``--secure``.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.security.names import ADMIN_HASH_FILE, CA_FILE, NODE_FILES
from anchor.settings import (
    CredentialFiles,
    IdentityRules,
    TlsFiles,
)

if TYPE_CHECKING:
    from pathlib import Path

    from anchor.cli.parse.sources import Sources


_BOTH_PORTS = "tls-cert", "tls-key", "tls-ca"
_CLIENT_PORT = "cert-file", "key-file", "trusted-ca-file"
_PEER_PORT = "peer-cert-file", "peer-key-file", "peer-trusted-ca-file"
_MODIFIERS = "secure-mode", "client-cert-auth", "peer-cert-allowed-cn", "peer-cert-allowed-hostname"
TLS_OPTIONS = (*_BOTH_PORTS, *_CLIENT_PORT, *_PEER_PORT, *_MODIFIERS)
"""The TLS options besides ``--secure``."""


def credentials(sources: Sources) -> CredentialFiles | None:
    """Return the node's TLS files, or None without TLS. Errors go to ``sources.problems``."""
    directory: Path | None = sources.get("secure")
    peer, client = _port_files(sources, _PEER_PORT), _port_files(sources, _CLIENT_PORT)
    if sources.all_read:
        for problem in _problems(sources, {_CLIENT_PORT: client, _PEER_PORT: peer}):
            sources.add_problem(problem)
    if peer is None or client is None:
        return None
    rules = IdentityRules(
        peer_common_names=sources.get("peer-cert-allowed-cn", ()),
        peer_hosts=sources.get("peer-cert-allowed-hostname", ()),
        has_peer_ca="peer-trusted-ca-file" in sources.given,
        users_by_common_name=sources.get("client-cert-auth", False),
    )
    admin_hash = None if directory is None else directory / ADMIN_HASH_FILE
    client_port = None if client == peer else client
    return CredentialFiles(peer.certificate, peer.key, peer.ca, admin_hash, client_port, rules)


def files_in(directory: Path) -> CredentialFiles:
    """Return the files of a node's directory from ``secure new``."""
    certificate, key = NODE_FILES
    return CredentialFiles(
        directory / certificate, directory / key, directory / CA_FILE, directory / ADMIN_HASH_FILE
    )


def _port_files(sources: Sources, options: tuple[str, ...]) -> TlsFiles | None:
    directory = sources.get("secure")
    certificate, key, ca = (
        sources.get(own) or sources.get(shared) or (directory and directory / name)
        for own, shared, name in zip(options, _BOTH_PORTS, (*NODE_FILES, CA_FILE), strict=True)
    )
    return TlsFiles(certificate, key, ca) if certificate and key and ca else None


def _problems(sources: Sources, ports: dict[tuple[str, str, str], TlsFiles | None]) -> list[str]:
    given = sources.given.keys()
    if given & {*_CLIENT_PORT, *_PEER_PORT}:
        problems = []
        for (certificate, key, ca), files in ports.items():
            if (certificate in given) != (key in given):
                problems.append(f"--{certificate} and --{key}: must be set together")
            elif files is None:
                problems.append(
                    f"--{certificate}, --{key} and --{ca}: must all be set, because TLS applies "
                    "to both ports; see anchor.pyz help etcd-tls"
                )
        return problems
    if all(ports.values()):
        return []
    if any(map(sources.get, _BOTH_PORTS)):
        return ["--tls-cert, --tls-key and --tls-ca: must all be set together"]
    return [
        f"{sources.label(name)}: requires --secure DIR" for name in _MODIFIERS if sources.get(name)
    ]

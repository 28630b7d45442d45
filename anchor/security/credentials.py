"""Loads and validates a node's certificates, keys and CAs, and reloads them when they change.

Each error is one line with the file and a hint. Changed files are tested in a handshake with
themselves before new connections use them. If they are invalid, the old ones stay in use and a
warning is logged.
"""

from __future__ import annotations

import logging
import ssl
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.conventions.text import counted
from anchor.security.client_hello import prefers_x25519
from anchor.security.expiry import ChainCertificate, cas_in, certificates_in
from anchor.security.identities import Identities, NotANode
from anchor.security.names import (
    covers_node,
    names_in,
)
from anchor.security.validation import (
    BadCredentials,
    ValidFiles,
    create_context,
    preload_chain,
    reject,
    validate,
)

if TYPE_CHECKING:
    from pathlib import Path

    from anchor.settings import CredentialFiles

__all__ = ["DAY_SECONDS", "RELOAD_SECONDS", "BadCredentials", "Credentials", "TlsContexts", "load"]

_log = logging.getLogger("anchor.security")

RELOAD_SECONDS = 2.0
"""How often the owner of a ``Credentials`` should check for changed files."""
DAY_SECONDS = 86_400


@dataclass(frozen=True, slots=True)
class TlsContexts:
    """The TLS contexts built from the files. They never change, so open connections keep theirs."""

    for_clients: ssl.SSLContext
    """The server context for clients, whose certificates are optional."""
    for_x25519_clients: ssl.SSLContext
    """The same with X25519, for clients that would need a retry with another curve."""
    for_nodes: ssl.SSLContext
    """The server context for peers, which must present a certificate."""
    to_nodes: ssl.SSLContext
    """The client context for connecting to peers."""
    identities: Identities
    """The rules for the certificates that these contexts verify."""
    first_to_expire: ChainCertificate
    """The earliest to expire of both ports' certificates and the CAs of their chains."""
    hosts: frozenset[str]
    """The DNS names in the client port's certificate; they may start with ``*.``."""
    has_fast_key: bool
    """Whether the client port's key is on P-256.

    Signing then takes 35 µs; other keys take up to 100 times that.
    """

    def for_client(self, hello: bytes) -> ssl.SSLContext:
        """Choose the server context for a ClientHello."""
        return self.for_x25519_clients if prefers_x25519(hello) else self.for_clients


class Credentials:
    """The latest valid credentials. The constructor raises BadCredentials if there are none."""

    def __init__(self, files: CredentialFiles, node_id: str) -> None:
        self._files = files
        self._node_id = node_id
        self._last_signature = self._tried_signature = self._signature()
        self.current = load(files, node_id)
        self.failed_handshakes = {"client": 0, "node": 0}  # by the kind of peer expected

    @property
    def days_left(self) -> float:
        """Days until the first certificate of the chain expires; negative after that."""
        return (self.current.first_to_expire.expires_at - time.time()) / DAY_SECONDS

    def reload_if_changed(self) -> None:
        """Reload the files if they have changed and are valid."""
        signature = self._signature()
        is_stable, self._last_signature = signature == self._last_signature, signature
        if signature == self._tried_signature or not is_stable:  # they may still be being copied
            return
        self._tried_signature = signature
        try:
            self.current = load(self._files, self._node_id)
        except BadCredentials as error:
            _log.warning("the new certificate was rejected, so the old one stays in use: %s", error)
        except OSError as error:  # A file was replaced meanwhile, or no descriptor is free.
            self._tried_signature = ()
            _log.warning("cannot load the new certificate, and will try again: %s", error)
        else:
            days = counted(round(self.days_left), "day")
            _log.info("loaded a new certificate, valid for %s", days)

    def _signature(self) -> tuple[tuple[int, ...], ...]:
        return tuple(map(_identity, self._files.paths))


def _identity(path: Path) -> tuple[int, ...]:
    try:
        stat = path.stat()
    except OSError:
        return ()
    return stat.st_ino, stat.st_mtime_ns, stat.st_size, stat.st_mode, stat.st_uid, stat.st_gid


def load(files: CredentialFiles, node_id: str) -> TlsContexts:
    """Read and validate the files; raises BadCredentials."""
    _check_directory(files.certificate, node_id)
    peer = validate(files, is_peer=True)
    server = peer if files.client_port is None else validate(files.client_port, is_peer=False)
    identities = Identities(
        files.rules,
        frozenset(cas_in(server.files.ca, server.ca_pem)),
        frozenset(certificates_in(server.ca_pem)),
    )
    _check_identity(peer, identities, node_id)
    for_clients, for_x25519_clients, for_nodes = (
        _context(valid, ssl.PROTOCOL_TLS_SERVER) for valid in (server, server, peer)
    )
    to_nodes = _context(peer, ssl.PROTOCOL_TLS_CLIENT)
    try:
        for_x25519_clients.set_ecdh_curve("X25519")
    except ssl.SSLError:  # OpenSSL may lack X25519, as in FIPS mode
        for_x25519_clients = for_clients
    for context in (for_clients, for_x25519_clients):
        context.verify_mode = ssl.CERT_OPTIONAL
        # The first wins if a client offers both. Only HTTP/2 can carry gRPC and the HTTP API.
        context.set_alpn_protocols(["h2", "http/1.1"])
    for_nodes.verify_mode = ssl.CERT_REQUIRED
    for_nodes.set_alpn_protocols(["h2"])
    to_nodes.set_alpn_protocols(["h2"])
    return TlsContexts(
        for_clients,
        for_x25519_clients,
        for_nodes,
        to_nodes,
        identities,
        min(peer.first_to_expire, server.first_to_expire, key=lambda each: each.expires_at),
        frozenset(name.lower() for name in names_in(server.fields, "DNS")),
        server.has_fast_key,
    )


def _context(valid: ValidFiles, protocol: int) -> ssl.SSLContext:
    context = create_context(valid.files, valid.ca_pem, protocol)
    preload_chain(context, valid.files.certificate, valid.files.key, valid.fields)
    return context


def _check_identity(peer: ValidFiles, identities: Identities, node_id: str) -> None:
    """Reject a certificate that peers with the same settings would not accept from this node."""
    try:
        nodes = identities.nodes_of(peer.session)
    except NotANode as error:
        reject(peer.files.certificate, f"is not a node certificate: {error}")
    if not covers_node(nodes, node_id):
        others = ", ".join(sorted(nodes))
        reject(peer.files.certificate, f"is for {others}, and this is {node_id}; give it its own")


def _check_directory(certificate: Path, node_id: str) -> None:
    """Reject the parent directory of all nodes' directories, which is a common mistake."""
    node_directory = certificate.parent / node_id
    if not certificate.exists() and (node_directory / certificate.name).exists():
        reject(
            certificate.parent,
            f"holds the directories of all nodes; this node's is {node_directory}",
        )

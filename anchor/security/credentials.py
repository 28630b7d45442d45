"""Loads and validates a node's certificates, keys and CAs, and reloads them when they change.

Each error is one line with the file and a hint. Changed files are tested in a handshake with
themselves before new connections use them. If they are invalid, the old ones stay in use and a
warning is logged.
"""

from __future__ import annotations

import logging
import os
import ssl
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.conventions.text import counted
from anchor.security.expiry import ChainCertificate, cas_in, certificates_in, verified_chain
from anchor.security.names import (
    ANY_NODE,
    NODE_URI,
    USER_URI,
    canonical_host,
    common_name_in,
    covers_node,
    is_valid_name,
    names_in,
    nodes_in,
    uris_in,
    user_in,
)
from anchor.security.validation import (
    BadCredentials,
    ValidFiles,
    create_context,
    preload_chain,
    reject,
    validate,
)
from anchor.security.x509 import allows_server_authentication

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from anchor.settings import CredentialFiles, IdentityRules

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
    except ssl.SSLError:  # Debian 12's Python 3.11.2 lacks X25519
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
    exists = os.path.exists  # unlike Path.exists, it does not raise PermissionError
    if not exists(certificate) and exists(node_directory / certificate.name):
        reject(
            certificate.parent,
            f"holds the directories of all nodes; this node's is {node_directory}",
        )


# --------------------------------------------------------------------- client hello
# Parses as much of a TLS ClientHello (RFC 8446 §4.1.2) as is needed to choose a curve.
#
# A Python ``SSLContext`` supports one curve. With the wrong one, a TLS 1.3 client must retry.

_SESSION_ID_OFFSET = 43  # record header, handshake header, version and 32 random bytes
_GROUPS, _KEY_SHARE = 10, 51  # the extensions supported_groups and key_share
_X25519 = b"\x00\x1d"
# How a key share starts: the group, the key length and, for P-256, the point format.
_X25519_SHARE, _P256_SHARE = b"\x00\x1d\x00\x20", b"\x00\x17\x00\x41\x04"


def prefers_x25519(hello: bytes) -> bool:
    """Return whether the client sent an X25519 key share, or must retry anyway and supports it.

    Always False for TLS 1.2, where OpenSSL accepts a client certificate only on the server's curve.
    """
    if _X25519_SHARE in hello:
        return True
    if _P256_SHARE in hello:
        return False
    extensions = _extensions(hello)
    groups = extensions.get(_GROUPS, b"")
    return _KEY_SHARE in extensions and _X25519 in (
        groups[offset : offset + 2] for offset in range(2, len(groups), 2)
    )


def _extensions(hello: bytes) -> dict[int, bytes]:
    """Return the extensions received so far, by type. OpenSSL reports malformed input later."""
    offset = _SESSION_ID_OFFSET
    for size_bytes in (1, 2, 1):  # session id, cipher suites, compression methods
        offset += size_bytes + int.from_bytes(hello[offset : offset + size_bytes])
    offset += 2
    extensions = {}
    while offset + 4 <= len(hello):
        end = offset + 4 + int.from_bytes(hello[offset + 2 : offset + 4])
        extensions[int.from_bytes(hello[offset : offset + 2])] = hello[offset + 4 : end]
        offset = end
    return extensions


# --------------------------------------------------------------------- identity
# Decides which nodes or which user a verified certificate identifies.
#
# anchor's own URIs always decide (``names.py``). A certificate without them identifies nobody,
# unless the operator has enabled a rule of :class:`~anchor.settings.IdentityRules`:
#
# - On the client port, its common name is a user name.
# - On the peer port, it identifies any node if one of its names is listed. Without a list, it does
#   so if it comes from a separate peer CA: no CA of the client port may have signed any part of its
#   chain. That is checked in each handshake, because the two CA files do not show whether one CA
#   descends from the other.
#
# A certificate that does not allow server authentication is a client's, whatever its names.

_MAX_NAME_CHARACTERS = 200
_LIST_HINT = "list the nodes in --peer-cert-allowed-cn or --peer-cert-allowed-hostname"


class NotANode(Exception):  # noqa: N818 - reads as a result
    """A certificate identifies no node. The message completes "not a node certificate: "."""


@dataclass(frozen=True, slots=True)
class Identities:
    """The operator's rules, and the CAs that the client port trusts."""

    rules: IdentityRules
    client_cas: frozenset[ChainCertificate]
    client_trusted: frozenset[bytes] = frozenset()  # its whole CA file as DER, also the non-CAs

    def user_of(self, certificate: Mapping[str, object]) -> str:
        """Return the user of a verified client certificate, or "" if it names none."""
        uris = uris_in(certificate)
        if not self.rules.users_by_common_name or _has_identity(uris):
            return user_in(uris)
        name = common_name_in(certificate)
        if not name or is_valid_name(name):
            return name
        # With its quotes, an invalid name matches no user and is safe to log.
        return ascii(name[:_MAX_NAME_CHARACTERS])

    def nodes_of(self, session: ssl.SSLObject) -> frozenset[str]:
        """Return the node ids of the other side of a completed handshake. Raises NotANode."""
        certificate, rules = session.getpeercert() or {}, self.rules
        uris = uris_in(certificate)
        nodes = nodes_in(uris)
        if not nodes and (_has_identity(uris) or not certificate):
            raise NotANode(f"it is for {_printable(', '.join(uris))}")
        common_name = common_name_in(certificate)
        name = _printable(common_name)
        der = session.getpeercert(binary_form=True) or b""
        if not allows_server_authentication(der):
            raise NotANode(f"it is for the client {name} and does not allow server authentication")
        if nodes:
            return nodes
        if rules.peer_common_names or rules.peer_hosts:
            hosts = _hosts_in(certificate)
            if common_name not in rules.peer_common_names and hosts.isdisjoint(rules.peer_hosts):
                raise NotANode(
                    f"its common name ({name}) is not in --peer-cert-allowed-cn, and its hosts "
                    f"({_printable(', '.join(sorted(hosts)))}) are not in "
                    "--peer-cert-allowed-hostname"
                )
        elif not rules.has_peer_ca:
            raise NotANode(
                f"it is for {name} and lacks the URI {NODE_URI}ID; {_LIST_HINT}, or set a separate "
                "--peer-trusted-ca-file"
            )
        elif der in self.client_trusted or self._may_be_a_client(session):
            raise NotANode(
                f"it is for {name}, and its CA also signs for clients; {_LIST_HINT} "
                "(anchor.pyz help etcd-tls)"
            )
        return frozenset({ANY_NODE})

    def _may_be_a_client(self, session: ssl.SSLObject) -> bool:
        chain = verified_chain(session)
        return not chain or any(
            each.is_issued_by(ca) or (each.subject, each.key_id) == (ca.subject, ca.key_id)
            for each in chain
            for ca in self.client_cas
        )


def _has_identity(uris: list[str]) -> bool:
    return any(uri.startswith((NODE_URI, USER_URI)) for uri in uris)


def _hosts_in(certificate: Mapping[str, object]) -> set[str]:
    """Return the DNS names and IP addresses, in the form of ``IdentityRules.peer_hosts``."""
    names = (*names_in(certificate, "DNS"), *names_in(certificate, "IP Address"))
    return set(map(canonical_host, names))


def _printable(names: str) -> str:
    return ascii(names[:_MAX_NAME_CHARACTERS])[1:-1] or "no name"

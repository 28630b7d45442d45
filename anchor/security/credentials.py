"""Loads and validates a node's certificate, key and CA, and reloads them when the files change.

Each error is one line with the file and a hint. Changed files are tested in a handshake with
themselves before new connections use them. If they are invalid, the old ones stay in use and a
warning is logged.
"""

from __future__ import annotations

import logging
import ssl
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, NoReturn

from anchor.security.cert_chain import preload_chain
from anchor.security.client_hello import prefers_x25519
from anchor.security.expiry import ChainCertificate, first_to_expire
from anchor.security.names import ANY_NODE, NODE_URI, covers_node, names_in, nodes_in, uris_in

if TYPE_CHECKING:
    from pathlib import Path

    from anchor.settings import CredentialFiles

_log = logging.getLogger("anchor.security")

RELOAD_SECONDS = 5.0
"""How often the owner of a ``Credentials`` should check for changed files."""
DAY_SECONDS = 86_400

# Only ciphers with forward secrecy and no known weakness.
_CIPHERS = "ECDHE+AESGCM:ECDHE+CHACHA20"
# All clients support this curve. Without a fixed curve, a client could force ffdhe8192, which takes
# 20 ms per handshake.
_CURVE = "prime256v1"
# RFC 5480 §2.1.1: the DER encoding that marks a P-256 key in a certificate.
_ON_P256 = bytes.fromhex("06072a8648ce3d0201 06082a8648ce3d030107")
_NO_CHECK_TIME = 0x200000  # X509_V_FLAG_NO_CHECK_TIME: Python has no name for it
_EXPIRED, _WRONG_PURPOSE = 10, 26  # X509_V_ERR_…
_OTHERS_MAY_READ = 0o004


class BadCredentials(Exception):  # noqa: N818 - the name already says that it is an error
    """The files cannot be used. The message is one line with the file and a hint."""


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
    first_to_expire: ChainCertificate
    """The node's certificate, or a CA of its chain that expires earlier."""
    hosts: frozenset[str]
    """The DNS names in the certificate; they may start with ``*.``."""
    has_fast_key: bool
    """Whether the key is on P-256.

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
        else:
            _log.info("loaded a new certificate, valid for %.0f days", self.days_left)

    def _signature(self) -> tuple[tuple[int, ...], ...]:
        files = self._files
        return tuple(map(_identity, (files.certificate, files.key, files.ca)))


def _identity(path: Path) -> tuple[int, ...]:
    try:
        stat = path.stat()
    except OSError:
        return ()
    return stat.st_ino, stat.st_mtime_ns, stat.st_size, stat.st_mode


def load(files: CredentialFiles, node_id: str) -> TlsContexts:
    """Read and validate the files; raises BadCredentials."""
    _check_directory(files.certificate, node_id)
    ca_pem = _read_text(files.ca)
    bundles = {files.certificate: _read_text(files.certificate), files.ca: ca_pem}
    _read_text(files.key)
    if files.key.stat().st_mode & _OTHERS_MAY_READ:
        is_kubernetes_secret = files.key.with_name("..data").exists()  # a read-only Secret volume
        hint = (
            "give its volume defaultMode: 0440"
            if is_kubernetes_secret
            else f"chmod 600 {files.key}"
        )
        _reject(files.key, f"every user on this machine can read it; {hint}")
    server_side = _validate(files, ca_pem, node_id)
    fields, encoded = (
        server_side.getpeercert() or {},
        server_side.getpeercert(binary_form=True) or b"",
    )
    leaf = ChainCertificate.parse(files.certificate, fields, encoded, is_ca=False)
    expiring = first_to_expire(leaf, bundles)
    _check_chain_dates(files, ca_pem, expiring)
    for_clients, for_x25519_clients, for_nodes, to_nodes = contexts = [
        _context(files, ca_pem, protocol)
        for protocol in (*[ssl.PROTOCOL_TLS_SERVER] * 3, ssl.PROTOCOL_TLS_CLIENT)
    ]
    for context in contexts:
        preload_chain(context, files.certificate, files.key, fields)
    try:
        for_x25519_clients.set_ecdh_curve("X25519")
    except ssl.SSLError:  # Debian 12's Python 3.11.2 lacks X25519
        for_x25519_clients = for_clients
    for context in (for_clients, for_x25519_clients):
        context.verify_mode = ssl.CERT_OPTIONAL
        # The first wins if a client offers both, as curl does. HTTP/2 is only for gRPC.
        context.set_alpn_protocols(["http/1.1", "h2"])
    for_nodes.verify_mode = ssl.CERT_REQUIRED
    for_nodes.set_alpn_protocols(["h2"])
    to_nodes.set_alpn_protocols(["h2"])
    hosts = frozenset(name.lower() for name in names_in(fields, "DNS"))
    has_fast_key = _ON_P256 in encoded
    return TlsContexts(
        for_clients, for_x25519_clients, for_nodes, to_nodes, expiring, hosts, has_fast_key
    )


def _check_directory(certificate: Path, node_id: str) -> None:
    """Reject the parent directory of all nodes' directories, which is a common mistake."""
    node_directory = certificate.parent / node_id
    if not certificate.exists() and (node_directory / certificate.name).exists():
        _reject(
            certificate.parent,
            f"holds the directories of all nodes; this node's is {node_directory}",
        )


def _read_text(path: Path) -> str:
    try:
        # Non-ASCII text can only be a comment, which commercial CAs often add.
        return path.read_text(encoding="ascii", errors="backslashreplace")
    except OSError as error:
        _reject(path, f"cannot be read: {(error.strerror or str(error)).lower()}")


def _context(
    files: CredentialFiles, ca_pem: str, protocol: int, *, checks_time: bool = True
) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(_CIPHERS)
    context.set_ecdh_curve(_CURVE)
    # A resumed TLS session could outlive its certificate. Python cannot disable TLS 1.2 resumption
    # by session id, so the handshake checks the expiry in that case.
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
    # Debian 12's Python sets this, and a truncated stream would look complete.
    context.options &= ~getattr(ssl, "OP_IGNORE_UNEXPECTED_EOF", 0)
    if protocol == ssl.PROTOCOL_TLS_SERVER:
        context.num_tickets = 0
    else:
        context.check_hostname = False  # the dialer compares node ids instead
    # The ca.crt from a company or from cert-manager may be an intermediate CA.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if not checks_time:
        context.verify_flags |= _NO_CHECK_TIME
    try:
        context.load_verify_locations(cadata=ca_pem)
    except (ssl.SSLError, ValueError):
        _reject(files.ca, "is not a PEM certificate")
    try:
        # Without the callback, OpenSSL would prompt for a password on the terminal.
        context.load_cert_chain(files.certificate, files.key, password=lambda: b"")
    except ssl.SSLError as error:
        _reject_key_pair(files, error)
    return context


def _reject_key_pair(files: CredentialFiles, error: ssl.SSLError) -> NoReturn:
    if error.reason == "KEY_VALUES_MISMATCH":
        _reject(files.key, f"is not the key of {files.certificate}; copy both again, together")
    if "BEGIN CERTIFICATE" not in _read_text(files.certificate):
        _reject(files.certificate, "is not a PEM certificate")
    if "ENCRYPTED" in _read_text(files.key):
        _reject(files.key, "has a password; store it without one")
    if "PRIVATE KEY" not in _read_text(files.key):
        _reject(files.key, "is not a PEM key")
    _reject(files.certificate, f"cannot be used: {error.reason or error}")


def _validate(files: CredentialFiles, ca_pem: str, node_id: str) -> ssl.SSLObject:
    """Check the chain, dates and node id; return the server side of the test handshake."""
    server_side = _test_handshake(files, ca_pem, checks_time=False)
    fields = server_side.getpeercert() or {}
    now = time.time()
    valid_from, expires_at = (
        ssl.cert_time_to_seconds(str(fields[name])) for name in ("notBefore", "notAfter")
    )
    if expires_at <= now:
        hint = "renew it: anchor.pyz secure renew DIR"
        _reject(files.certificate, f"expired on {_format_date(expires_at)}; {hint}")
    if valid_from > now:
        _reject(files.certificate, f"is valid from {_format_date(valid_from)}; check the clock")
    nodes = nodes_in(uris_in(fields))
    if not nodes:
        uri = f"{NODE_URI}{node_id}"
        _reject(files.certificate, f"is not a node certificate: its names lack the URI {uri}")
    if not covers_node(nodes, node_id):
        others = ", ".join(sorted(nodes - {ANY_NODE}))
        _reject(files.certificate, f"is for {others}, and this is {node_id}; give it its own")
    return server_side


def _check_chain_dates(files: CredentialFiles, ca_pem: str, expiring: ChainCertificate) -> None:
    """Raise BadCredentials if other nodes would reject the chain because of a CA's dates."""
    try:
        _test_handshake(files, ca_pem, checks_time=True)
    except BadCredentials:
        if expiring.file != files.ca and expiring.expires_at <= time.time():
            _reject(
                expiring.file,
                f"its CA certificate ({expiring.subject}) expired on "
                f"{_format_date(expiring.expires_at)}; get a current chain from the issuer",
            )
        raise


def _test_handshake(files: CredentialFiles, ca_pem: str, *, checks_time: bool) -> ssl.SSLObject:
    """Run a mutual TLS handshake in memory with these files; return the server side."""
    server, client = (
        _context(files, ca_pem, protocol, checks_time=checks_time)
        for protocol in (ssl.PROTOCOL_TLS_SERVER, ssl.PROTOCOL_TLS_CLIENT)
    )
    server.verify_mode = ssl.CERT_REQUIRED
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = [
        client.wrap_bio(to_client, to_server),
        server.wrap_bio(to_server, to_client, server_side=True),
    ]
    for _ in range(3):
        for side in sides:
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                pass
            except ssl.SSLCertVerificationError as error:
                _reject_chain(files, error)
            except ssl.SSLError as error:
                _reject(files.certificate, f"cannot be used: {error.reason or error}")
    return sides[1]


def _reject_chain(files: CredentialFiles, error: ssl.SSLCertVerificationError) -> NoReturn:
    if error.verify_code == _EXPIRED:
        _reject(
            files.ca, "has expired; create a new CA and certificates: anchor.pyz secure new DIR"
        )
    if error.verify_code == _WRONG_PURPOSE:
        _reject(files.certificate, "must allow server and client authentication: a node needs both")
    _reject(
        files.certificate,
        f"was not issued by the CA in {files.ca} ({error.verify_message}); copy both again",
    )


def _format_date(seconds: float) -> str:
    return time.strftime("%Y-%m-%d", time.gmtime(seconds))


def _reject(path: Path, reason: str) -> NoReturn:
    raise BadCredentials(f"{path}: {reason}")

"""Loads and validates a node's certificate, key and CA, and reloads them when the files change.

Each error is one line with the file and a hint. Changed files are tested in a handshake with
themselves before new connections use them. If they are invalid, the old ones stay in use and a
warning is logged.
"""

from __future__ import annotations

import logging
import ssl
import time
from typing import TYPE_CHECKING, NoReturn

from anchor.frozen import frozen
from anchor.security.cert_chain import show_with_issuers
from anchor.security.client_hello import prefers_x25519
from anchor.security.expiry import ChainCertificate, first_to_expire
from anchor.security.names import ANY_NODE, NODE_URI, holds_for, names_in, nodes_in, uris_in

if TYPE_CHECKING:
    from pathlib import Path

    from anchor.settings import CredentialFiles

_log = logging.getLogger("anchor.security")

LOOK_SECONDS = 5.0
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
_HAS_ENDED, _WRONG_PURPOSE = 10, 26  # X509_V_ERR_…
_OTHERS_MAY_READ = 0o004


class BadCredentials(Exception):  # noqa: N818 - the name already says that it is an error
    """The files cannot be used. The message is one line with the file and a hint."""


@frozen
class Loaded:
    """The TLS contexts built from the files. They never change, so open connections keep theirs."""

    for_clients: ssl.SSLContext
    """The server context for clients, whose certificates are optional."""
    for_modern_clients: ssl.SSLContext
    """The same with X25519, for clients that would need a retry with another curve."""
    for_nodes: ssl.SSLContext
    """The server context for peers, which must present a certificate."""
    to_nodes: ssl.SSLContext
    """The client context for connecting to peers."""
    first_to_expire: ChainCertificate
    """The node's certificate, or a CA of its chain that expires earlier."""
    hosts: frozenset[str]
    """The DNS names in the certificate; they may start with ``*.``."""
    is_quick: bool
    """Whether the key is on P-256.

    Signing then takes 35 µs; other keys take up to 100 times that.
    """

    def for_client(self, hello: bytes) -> ssl.SSLContext:
        """Choose the server context for a ClientHello."""
        return self.for_modern_clients if prefers_x25519(hello) else self.for_clients


class Credentials:
    """The latest valid credentials. The constructor raises BadCredentials if there are none."""

    def __init__(self, files: CredentialFiles, node_id: str) -> None:
        self._files = files
        self._node_id = node_id
        self._seen = self._tried = self._signature()
        self.current = load(files, node_id)
        self.failed_handshakes = {"client": 0, "node": 0}  # by the kind of peer expected

    @property
    def days_left(self) -> float:
        """Days until the first certificate of the chain expires; negative after that."""
        return (self.current.first_to_expire.expires_at - time.time()) / DAY_SECONDS

    def look(self) -> None:
        """Reload the files if they have changed and are valid."""
        signature = self._signature()
        is_still, self._seen = signature == self._seen, signature
        if signature == self._tried or not is_still:  # they may still be being copied
            return
        self._tried = signature
        try:
            self.current = load(self._files, self._node_id)
        except BadCredentials as error:
            _log.warning("the new certificate was rejected, so the old one stays in use: %s", error)
        else:
            _log.info("loaded a new certificate, valid for %.0f days", self.days_left)

    def _signature(self) -> tuple[tuple[int, ...], ...]:
        files = self._files
        return tuple(map(_identity, (files.certificate, files.key, files.authority)))


def _identity(path: Path) -> tuple[int, ...]:
    try:
        found = path.stat()
    except OSError:
        return ()
    return found.st_ino, found.st_mtime_ns, found.st_size, found.st_mode


def load(files: CredentialFiles, node_id: str) -> Loaded:
    """Read and validate the files; raises BadCredentials."""
    _check_folder(files.certificate, node_id)
    authority = _text(files.authority)
    bundles = {files.certificate: _text(files.certificate), files.authority: authority}
    _text(files.key)
    if files.key.stat().st_mode & _OTHERS_MAY_READ:
        is_of_kubernetes = files.key.with_name("..data").exists()  # a read-only Secret volume
        cure = "give its volume defaultMode: 0440" if is_of_kubernetes else f"chmod 600 {files.key}"
        _refuse(files.key, f"every user on this machine can read it; {cure}")
    seen = _judge(files, authority, node_id)
    shown, encoded = seen.getpeercert() or {}, seen.getpeercert(binary_form=True) or b""
    leaf = ChainCertificate.parse(files.certificate, shown, encoded, is_ca=False)
    expiring = first_to_expire(leaf, bundles)
    _check_chain_dates(files, authority, expiring)
    for_clients, for_modern_clients, for_nodes, to_nodes = contexts = [
        _context(files, authority, protocol)
        for protocol in (*[ssl.PROTOCOL_TLS_SERVER] * 3, ssl.PROTOCOL_TLS_CLIENT)
    ]
    for context in contexts:
        show_with_issuers(context, files.certificate, files.key, shown)
    try:
        for_modern_clients.set_ecdh_curve("X25519")
    except ssl.SSLError:  # Debian 12's Python 3.11.2 lacks X25519
        for_modern_clients = for_clients
    for context in (for_clients, for_modern_clients):
        context.verify_mode = ssl.CERT_OPTIONAL
        # The first wins if a client offers both, as curl does. HTTP/2 is only for gRPC.
        context.set_alpn_protocols(["http/1.1", "h2"])
    for_nodes.verify_mode = ssl.CERT_REQUIRED
    for_nodes.set_alpn_protocols(["h2"])
    to_nodes.set_alpn_protocols(["h2"])
    hosts = frozenset(name.lower() for name in names_in(shown, "DNS"))
    is_quick = _ON_P256 in encoded
    return Loaded(for_clients, for_modern_clients, for_nodes, to_nodes, expiring, hosts, is_quick)


def _check_folder(certificate: Path, node_id: str) -> None:
    """Reject the parent directory of all nodes' directories, which is a common mistake."""
    own = certificate.parent / node_id
    if not certificate.exists() and (own / certificate.name).exists():
        _refuse(certificate.parent, f"holds the directories of all nodes; this node's is {own}")


def _text(path: Path) -> str:
    try:
        # Non-ASCII text can only be a comment, which commercial CAs often add.
        return path.read_text(encoding="ascii", errors="backslashreplace")
    except OSError as error:
        _refuse(path, f"cannot be read: {(error.strerror or str(error)).lower()}")


def _context(
    files: CredentialFiles, authority: str, protocol: int, *, checks_time: bool = True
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
        context.load_verify_locations(cadata=authority)
    except (ssl.SSLError, ValueError):
        _refuse(files.authority, "is not a PEM certificate")
    try:
        # Without the callback, OpenSSL would prompt for a password on the terminal.
        context.load_cert_chain(files.certificate, files.key, password=lambda: b"")
    except ssl.SSLError as error:
        _refuse_pair(files, error)
    return context


def _refuse_pair(files: CredentialFiles, error: ssl.SSLError) -> NoReturn:
    if error.reason == "KEY_VALUES_MISMATCH":
        _refuse(files.key, f"is not the key of {files.certificate}; copy both again, together")
    if "BEGIN CERTIFICATE" not in _text(files.certificate):
        _refuse(files.certificate, "is not a PEM certificate")
    if "ENCRYPTED" in _text(files.key):
        _refuse(files.key, "has a password; store it without one")
    if "PRIVATE KEY" not in _text(files.key):
        _refuse(files.key, "is not a PEM key")
    _refuse(files.certificate, f"cannot be used: {error.reason or error}")


def _judge(files: CredentialFiles, authority: str, node_id: str) -> ssl.SSLObject:
    """Check the chain, dates and node id; return the server side of the test handshake."""
    seen = _try(files, authority, checks_time=False)
    shown = seen.getpeercert() or {}
    now = time.time()
    begins, ends = (
        ssl.cert_time_to_seconds(str(shown[name])) for name in ("notBefore", "notAfter")
    )
    if ends <= now:
        _refuse(files.certificate, f"expired on {_day(ends)}; renew it: {_RENEW}")
    if begins > now:
        _refuse(files.certificate, f"is not valid before {_day(begins)}; check the clock")
    nodes = nodes_in(uris_in(shown))
    if not nodes:
        uri = f"{NODE_URI}{node_id}"
        _refuse(files.certificate, f"is not a node certificate: its names lack the URI {uri}")
    if not holds_for(nodes, node_id):
        others = ", ".join(sorted(nodes - {ANY_NODE}))
        _refuse(files.certificate, f"is for {others}, and this is {node_id}; give it its own")
    return seen


def _check_chain_dates(files: CredentialFiles, authority: str, expiring: ChainCertificate) -> None:
    """Raise BadCredentials if other nodes would reject the chain because of a CA's dates."""
    try:
        _try(files, authority, checks_time=True)
    except BadCredentials:
        if expiring.file != files.authority and expiring.expires_at <= time.time():
            _refuse(
                expiring.file,
                f"its CA certificate ({expiring.subject}) expired on {_day(expiring.expires_at)}; "
                "get a current chain from the issuer",
            )
        raise


_RENEW = "anchor.pyz secure renew DIR"


def _try(files: CredentialFiles, authority: str, *, checks_time: bool) -> ssl.SSLObject:
    """Run a mutual TLS handshake in memory with these files; return the server side."""
    server, client = (
        _context(files, authority, protocol, checks_time=checks_time)
        for protocol in (ssl.PROTOCOL_TLS_SERVER, ssl.PROTOCOL_TLS_CLIENT)
    )
    server.verify_mode = ssl.CERT_REQUIRED
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = [client.wrap_bio(back, there), server.wrap_bio(there, back, server_side=True)]
    for _ in range(3):
        for side in sides:
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                pass
            except ssl.SSLCertVerificationError as error:
                _refuse_trust(files, error)
            except ssl.SSLError as error:
                _refuse(files.certificate, f"cannot be used: {error.reason or error}")
    return sides[1]


def _refuse_trust(files: CredentialFiles, error: ssl.SSLCertVerificationError) -> NoReturn:
    if error.verify_code == _HAS_ENDED:
        _refuse(files.authority, f"has expired; create a new CA and new certificates: {_NEW}")
    if error.verify_code == _WRONG_PURPOSE:
        _refuse(files.certificate, "must allow server and client authentication: a node needs both")
    _refuse(
        files.certificate,
        f"was not issued by the CA in {files.authority} ({error.verify_message}); copy both again",
    )


_NEW = "anchor.pyz secure new DIR"


def _day(seconds: float) -> str:
    return time.strftime("%Y-%m-%d", time.gmtime(seconds))


def _refuse(path: Path, why: str) -> NoReturn:
    raise BadCredentials(f"{path}: {why}")

"""Checks a certificate, its key and its CA in a handshake with themselves.

Each error is one line with the file and a hint.
"""

from __future__ import annotations

import logging
import os
import ssl
import sys
import time
from dataclasses import dataclass
from shlex import quote
from typing import TYPE_CHECKING, NoReturn

from anchor.conventions.files import check_for_openssl, read_pem
from anchor.security.expiry import (
    PEM_CERTIFICATE,
    ChainCertificate,
    MalformedCertificateError,
    cas_in,
    decoding,
    first_to_expire,
    seconds_of,
)

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from anchor.settings import TlsFiles

_log = logging.getLogger("anchor.security")

# Only ciphers with forward secrecy and no known weakness.
_CIPHERS = "ECDHE+AESGCM:ECDHE+CHACHA20"
# All clients support this curve. Without a fixed curve, a client could force ffdhe8192, which takes
# 20 ms per handshake.
_CURVE = "prime256v1"
# RFC 5480 §2.1.1: the DER encoding that marks a P-256 key in a certificate.
_ON_P256 = bytes.fromhex("06072a8648ce3d0201 06082a8648ce3d030107")
_NO_CHECK_TIME = 0x200000  # X509_V_FLAG_NO_CHECK_TIME: Python has no name for it
_EXPIRED, _NO_ISSUER, _WRONG_PURPOSE = 10, 20, 26  # X509_V_ERR_…
_OTHERS_MAY_READ = 0o004
_OWN_CA_PREFIX = "commonName=anchor CA "  # the CAs of `secure new` are never intermediates


class BadCredentials(Exception):  # noqa: N818 - the name already says that it is an error
    """The files cannot be used. The message is one line with the file and a hint."""


class _ChainError(BadCredentials):
    """OpenSSL cannot verify the certificate's chain."""

    def __init__(self, certificate: Path, error: ssl.SSLCertVerificationError) -> None:
        super().__init__(f"{certificate}: cannot be used: {error.verify_message}")
        self.code, self.reason = error.verify_code, error.verify_message


@dataclass(frozen=True, slots=True)
class ValidFiles:
    """Files that passed the checks. ``session`` has received their certificate in a handshake."""

    files: TlsFiles
    ca_pem: str
    session: ssl.SSLObject
    first_to_expire: ChainCertificate

    @property
    def fields(self) -> Mapping[str, object]:
        """The certificate, as ``SSLObject.getpeercert`` returns it."""
        return self.session.getpeercert() or {}

    @property
    def has_fast_key(self) -> bool:
        """Whether the key is on P-256."""
        return _ON_P256 in (self.session.getpeercert(binary_form=True) or b"")


def validate(files: TlsFiles, *, is_peer: bool) -> ValidFiles:
    """Read and check the files; raises BadCredentials.

    A peer certificate must come from its CA, and allow both server and client authentication. The
    client port's certificate only serves, and may come from a CA that only the clients know.
    """
    try:
        return _validate(files, is_peer=is_peer)
    except MalformedCertificateError as error:
        reject(error.file, f"has a malformed {error.part}, so it is damaged; copy it again")


def _validate(files: TlsFiles, *, is_peer: bool) -> ValidFiles:
    ca_pem = _read_text(files.ca, is_loaded_by_path=False)
    bundles = {files.certificate: _read_text(files.certificate), files.ca: ca_pem}
    _check_key_mode(files.key)
    create_context(files, ca_pem, ssl.PROTOCOL_TLS_SERVER)  # names a malformed file
    # Trusting the certificate itself checks everything but its issuer.
    own_pem = "\n".join(PEM_CERTIFICATE.findall(bundles[files.certificate])[:1]) or ca_pem
    session = _test_handshake(files, own_pem, is_peer=is_peer, checks_time=False)
    with decoding(files.certificate):
        fields = session.getpeercert() or {}
    encoded = session.getpeercert(binary_form=True) or b""
    leaf = ChainCertificate.parse(files.certificate, fields, encoded, is_ca=False)
    try:
        session = _test_handshake(files, ca_pem, is_peer=is_peer, checks_time=False)
        trusted_pem = ca_pem
    except _ChainError as error:
        if is_peer:
            reject(files.certificate, _describe_chain_error(files, leaf, bundles, error))
        trusted_pem = bundles[files.certificate]
        sent = cas_in(files.certificate, bundles[files.certificate])
        if not any(map(leaf.is_issued_by, (leaf, *sent))):
            _log.warning("%s: %s", files.certificate, _missing_issuer(files, leaf.issuer))
    _check_dates(files, fields)
    expiring = first_to_expire(leaf, bundles)
    try:
        _test_handshake(files, trusted_pem, is_peer=is_peer, checks_time=True)
    except BadCredentials:
        if expiring.file != files.ca and expiring.expires_at <= time.time():
            reject(
                expiring.file,
                f"its CA certificate ({expiring.subject}) expired on "
                f"{_format_date(expiring.expires_at)}; get a current chain from the issuer",
            )
        raise
    return ValidFiles(files, ca_pem, session, expiring)


def _check_key_mode(key: Path) -> None:
    _read_text(key)
    if key.stat().st_mode & _OTHERS_MAY_READ:
        is_kubernetes_secret = key.with_name("..data").exists()  # a read-only Secret volume
        command = f"chmod 600 {quote(str(key))}"
        hint = "give its volume defaultMode: 0440" if is_kubernetes_secret else command
        reject(key, f"every user on this machine can read it; {hint}")


def _read_text(path: Path, *, is_loaded_by_path: bool = True) -> str:
    try:
        if is_loaded_by_path:
            check_for_openssl(path)
        return read_pem(path).decode()
    except OSError as error:
        reason = error.strerror or str(error)
        reject(path, f"cannot be read: {reason[:1].lower()}{reason[1:]}")


def create_context(
    files: TlsFiles, ca_pem: str, protocol: int, *, checks_time: bool = True
) -> ssl.SSLContext:
    """Return a context that presents the certificate and trusts ``ca_pem``."""
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(_CIPHERS)
    context.set_ecdh_curve(_CURVE)
    # A resumed TLS session could outlive its certificate. Python cannot disable TLS 1.2 resumption
    # by session id, so the handshake checks the expiry in that case.
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
    context.options &= ~ssl.OP_IGNORE_UNEXPECTED_EOF  # a truncated stream would look complete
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
    except ssl.SSLError, ValueError:
        reject(files.ca, "is not a PEM certificate")
    try:
        # Without the callback, OpenSSL would prompt for a password on the terminal.
        context.load_cert_chain(files.certificate, files.key, password=lambda: b"")
    except ssl.SSLError as error:
        _reject_key_pair(files, error)
    return context


def _reject_key_pair(files: TlsFiles, error: ssl.SSLError) -> NoReturn:
    if error.reason == "KEY_VALUES_MISMATCH":
        reject(files.key, f"is not the key of {files.certificate}; copy both again, together")
    if "BEGIN CERTIFICATE" not in _read_text(files.certificate):
        reject(files.certificate, "is not a PEM certificate")
    if "ENCRYPTED" in _read_text(files.key):
        reject(files.key, "has a password; store it without one")
    if "PRIVATE KEY" not in _read_text(files.key):
        reject(files.key, "is not a PEM key")
    reject(files.certificate, f"cannot be used: {error.reason or error}")


def _check_dates(files: TlsFiles, fields: Mapping[str, object]) -> None:
    now = time.time()
    valid_from, expires_at = (
        seconds_of(files.certificate, fields[name]) for name in ("notBefore", "notAfter")
    )
    if expires_at <= now:
        hint = "renew it with your CA, or with anchor.pyz secure renew DIR"
        reject(files.certificate, f"expired on {_format_date(expires_at)}; {hint}")
    if valid_from > now:
        reject(files.certificate, f"is valid from {_format_date(valid_from)}; check the clock")


def _test_handshake(
    files: TlsFiles, ca_pem: str, *, is_peer: bool, checks_time: bool
) -> ssl.SSLObject:
    """Run a handshake in memory, with mutual TLS for a peer; return the client side."""
    server, client = (
        create_context(files, ca_pem, protocol, checks_time=checks_time)
        for protocol in (ssl.PROTOCOL_TLS_SERVER, ssl.PROTOCOL_TLS_CLIENT)
    )
    server.verify_mode = ssl.CERT_REQUIRED if is_peer else ssl.CERT_NONE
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
                _reject_chain(files, error, is_peer=is_peer)
            except ssl.SSLError as error:
                reject(files.certificate, f"cannot be used: {error.reason or error}")
    return sides[0]


def _reject_chain(
    files: TlsFiles, error: ssl.SSLCertVerificationError, *, is_peer: bool
) -> NoReturn:
    if error.verify_code == _EXPIRED:
        reject(files.ca, "has expired; replace your CA, or run anchor.pyz secure rotate DIR")
    if error.verify_code == _WRONG_PURPOSE and is_peer:
        reject(files.certificate, "must allow server and client authentication: a node needs both")
    if error.verify_code == _WRONG_PURPOSE:
        reject(files.certificate, "must allow server authentication; is it a client certificate?")
    raise _ChainError(files.certificate, error)


def _describe_chain_error(
    files: TlsFiles, leaf: ChainCertificate, bundles: Mapping[Path, str], error: _ChainError
) -> str:
    """Tell a gap in the chain from a chain that leads to another CA."""
    cas = [ca for file, text in bundles.items() for ca in cas_in(file, text)]
    chain = [leaf, *(ca for ca in cas if ca.file == files.certificate)]
    absent = {each.issuer for each in chain} - {ca.subject for ca in cas}
    issuer = min(absent, default="")
    if error.code == _NO_ISSUER and issuer and not issuer.startswith(_OWN_CA_PREFIX):
        return _missing_issuer(files, issuer)
    return f"was not issued by the CA in {files.ca} ({error.reason}); copy both again"


def _missing_issuer(files: TlsFiles, issuer: str) -> str:
    return (
        f"its issuer ({issuer}) is neither in this file nor in {files.ca}; if that is an "
        "intermediate CA, append the missing intermediate certificate to this file"
    )


def _format_date(seconds: float) -> str:
    return time.strftime("%Y-%m-%d", time.gmtime(seconds))


def reject(path: Path, reason: str) -> NoReturn:
    """Raise BadCredentials for this file."""
    raise BadCredentials(f"{path}: {reason}")


_PEM_HEADER = "-----BEGIN CERTIFICATE-----"
_MFD_CLOEXEC = 1


def preload_chain(
    context: ssl.SSLContext, certificate: Path, key: Path, fields: Mapping[str, object]
) -> None:
    """Make a context present the certificate with its issuers from the context's trusted CAs.

    ``fields`` is the certificate as ``SSLObject.getpeercert`` returns it. If the chain cannot be
    preloaded, the context still works and only handshakes are slower.

    Without preloading, OpenSSL builds the chain and verifies its signatures in every handshake,
    which is a quarter of the handshake's cost.
    """
    leaf = read_pem(certificate).decode()
    if leaf.count(_PEM_HEADER) != 1 or sys.platform != "linux":
        return  # the file already has the chain, or there is no memfd (macOS)
    issuers = _issuers(context, fields)
    if not issuers:
        return
    try:  # OpenSSL loads certificate chains only from files
        with os.fdopen(_memory_file(), "wb") as file:
            file.write("\n".join((leaf, *issuers)).encode())
            file.flush()
            context.load_cert_chain(f"/proc/self/fd/{file.fileno()}", key, password=lambda: b"")
    except OSError:  # for example, without /proc
        context.load_cert_chain(certificate, key, password=lambda: b"")


def _memory_file() -> int:
    """Return the descriptor of a new file in memory. Raises OSError."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create("certificates")
    import ctypes  # noqa: PLC0415 - only for a Python that was built for an older glibc

    descriptor: int = ctypes.CDLL(None).memfd_create(b"certificates", _MFD_CLOEXEC)
    if descriptor < 0:
        raise OSError("cannot create a file in memory")
    return descriptor


def _issuers(context: ssl.SSLContext, fields: Mapping[str, object]) -> list[str]:
    """Return the certificate's issuer, that issuer's issuer and so on, in PEM."""
    by_subject = {
        str(ca["subject"]): (str(ca["issuer"]), encoded)
        for ca, encoded in zip(context.get_ca_certs(), context.get_ca_certs(True), strict=True)
    }
    if len(by_subject) < len(context.get_ca_certs()):
        return []  # a CA and its successor share a name, so OpenSSL must choose by key
    chain = []
    issuer = str(fields["issuer"])
    while issuer in by_subject:  # a self-signed root ends the chain
        issuer, encoded = by_subject.pop(issuer)
        chain.append(ssl.DER_cert_to_PEM_cert(encoded))
    return chain

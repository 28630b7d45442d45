"""Finds the certificate of a node's chain that expires first.

Issuers are matched by name and key identifier (RFC 5280 §4.2.1.1), as OpenSSL does when it builds
a chain, so other CAs in a bundle are ignored. OpenSSL's own chain is not enough: it stops at the
first trusted certificate, while clients may verify up to the root. If there are several chains,
for example with a renewed or cross-signed CA, the one that stays valid longest counts.
"""

from __future__ import annotations

import re
import ssl
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping


PEM_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", re.DOTALL)
# The DER encoding of each extension, up to the length byte of its key identifier.
_LENGTH = rb"(?:[\x00-\x7f]|\x81.|\x82..)"
_SUBJECT_KEY_ID = re.compile(rb"\x06\x03\x55\x1d\x0e\x04%b\x04(.)" % _LENGTH, re.DOTALL)
_ISSUER_KEY_ID = re.compile(
    rb"\x06\x03\x55\x1d\x23\x04%b\x30%b\x80(.)" % (_LENGTH, _LENGTH), re.DOTALL
)


class MalformedCertificateError(ValueError):
    """A certificate in ``file`` has a part that Python cannot decode, although OpenSSL loads it."""

    def __init__(self, file: Path, part: str) -> None:
        super().__init__(f"{file} has a malformed {part}")
        self.file, self.part = file, part


@contextmanager
def decoding(file: Path, part: str = "name") -> Iterator[None]:
    """Raise MalformedCertificateError if the block cannot decode a certificate of this file."""
    try:
        yield
    except ValueError, ssl.SSLError:
        raise MalformedCertificateError(file, part) from None


def seconds_of(file: Path, date: object) -> float:
    """Return a certificate's date in seconds since 1970. Raises MalformedCertificateError."""
    with decoding(file, "date"):
        return float(ssl.cert_time_to_seconds(str(date)))


@dataclass(frozen=True, slots=True)
class ChainCertificate:
    """The fields of a certificate that determine its chain. Key ids are empty if it has none."""

    file: Path
    subject: str
    issuer: str
    key_id: bytes
    issuer_key_id: bytes
    expires_at: float  # in seconds since 1970
    is_ca: bool

    @classmethod
    def parse(
        cls, file: Path, fields: Mapping[str, object], der: bytes, *, is_ca: bool
    ) -> ChainCertificate:
        """Build one from both forms that ``SSLObject.getpeercert`` returns."""
        return cls(
            file,
            _name(fields["subject"]),
            _name(fields["issuer"]),
            _key_id(_SUBJECT_KEY_ID, der),
            _key_id(_ISSUER_KEY_ID, der),
            seconds_of(file, fields["notAfter"]),
            is_ca,
        )

    def is_issued_by(self, other: ChainCertificate) -> bool:
        """Return whether the issuer's name and key id match; the signature is not checked."""
        has_ids = self.issuer_key_id and other.key_id
        return self.issuer.casefold() == other.subject.casefold() and (
            not has_ids or self.issuer_key_id == other.key_id
        )


def first_to_expire(leaf: ChainCertificate, bundles: Mapping[Path, str]) -> ChainCertificate:
    """Return the certificate that limits the leaf's validity. ``bundles`` has PEM text by file."""
    cas = {ca for file, text in bundles.items() for ca in cas_in(file, text)}
    return _first_to_expire(leaf, frozenset(cas))


def _first_to_expire(own: ChainCertificate, cas: frozenset[ChainCertificate]) -> ChainCertificate:
    if own.is_ca and own.is_issued_by(own):
        return own
    issuers = {ca for ca in cas if own.is_issued_by(ca)}
    limits = [_first_to_expire(ca, cas - issuers) for ca in issuers]
    longest = max(limits, key=lambda limit: (limit.expires_at, limit.file), default=own)
    return longest if longest.expires_at < own.expires_at else own


def cas_in(file: Path, text: str) -> Iterator[ChainCertificate]:
    """Yield the CA certificates in the PEM text of a file."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for block in PEM_CERTIFICATE.findall(text):
        with suppress(ssl.SSLError):  # the handshake has shown that the chain does not need it
            context.load_verify_locations(cadata=block)
    with decoding(file):
        decoded = context.get_ca_certs()
    for fields, der in zip(decoded, context.get_ca_certs(True), strict=True):
        yield ChainCertificate.parse(file, fields, der, is_ca=True)


def certificates_in(text: str) -> Iterator[bytes]:
    """Yield the DER encoding of each certificate in PEM text, whether or not it is a CA."""
    for block in PEM_CERTIFICATE.findall(text):
        with suppress(ValueError):  # OpenSSL has skipped it too
            yield ssl.PEM_cert_to_DER_cert(block)


def verified_chain(session: ssl.SSLObject) -> list[ChainCertificate]:
    """Return the other side's chain up to the trusted CA; empty for a resumed session."""
    # The public method of this name omits the decoded fields.
    chain = session._sslobj.get_verified_chain() or ()  # type: ignore[attr-defined]  # noqa: SLF001
    return [
        ChainCertificate.parse(
            Path(), each.get_info(), ssl.PEM_cert_to_DER_cert(each.public_bytes()), is_ca=depth > 0
        )
        for depth, each in enumerate(chain)
    ]


def _name(parts: object) -> str:
    assert isinstance(parts, tuple)  # noqa: S101 - narrows the type
    return ", ".join(f"{key}={value}" for part in parts for key, value in part)


def _key_id(extension: re.Pattern[bytes], der: bytes) -> bytes:
    found = extension.search(der)
    return der[found.end() : found.end() + found[1][0]] if found else b""

"""A cluster's certificate authority (CA), which issues node and user certificates.

The identity is a URI in the subject alternative names: ``urn:anchor:node:ID`` (``*`` for any node
of the cluster) or ``urn:anchor:user:NAME``. No certificate has both, and only node certificates
allow server authentication (RFC 5280 §4.2.1.12), so a user cannot impersonate a node.

A user's certificate also has ``urn:anchor:issued:MILLISECONDS``. Its validity is backdated, so that
alone would not show whether it was issued before or after a removal of the user.

Keys use the curve P-256, which makes a handshake a third as expensive as with RSA.
"""

from __future__ import annotations

import ipaddress
import secrets
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from anchor.security import names
from anchor.security.names import ANY_NODE, ISSUED_URI, NODE_URI, USER_URI, escape_name

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence


CA_DAYS = 3650
CERTIFICATE_DAYS = 825
"""The longest validity that Apple's systems accept for a server certificate."""
_LOOPBACK_HOSTS = ("localhost", "127.0.0.1", "::1")
DECODING_ERRORS = x509.DuplicateExtension, x509.InvalidVersion, x509.UnsupportedGeneralNameType
_BACKDATE = timedelta(hours=1)  # allows for clock skew
_USER_PURPOSES = [ExtendedKeyUsageOID.CLIENT_AUTH]
_NODE_PURPOSES = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]


@dataclass(frozen=True, slots=True)
class KeyPair:
    """A certificate and its key, both in PEM."""

    certificate: bytes
    key: bytes


class CertificateAuthority:
    """Signs node and user certificates. Its private key can impersonate any of them."""

    def __init__(self, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> None:
        self._certificate = certificate
        self._key = key

    @classmethod
    def new(cls, now: datetime | None = None) -> CertificateAuthority:
        """Create a CA. Its name has a random suffix, so that two CAs can be distinguished."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = _name(f"anchor CA {secrets.token_hex(4)}")
        usage = _usage(signs_certificates=True)
        builder = _builder(name, name, key, CA_DAYS, now)
        builder = builder.add_extension(
            x509.BasicConstraints(ca=True, path_length=0), critical=True
        )
        builder = builder.add_extension(usage, critical=True)
        return cls(builder.sign(key, hashes.SHA256()), key)

    @classmethod
    def load(cls, pair: KeyPair) -> CertificateAuthority:
        """Load the CA that has this key; raises ValueError. A rotation puts two in one file."""
        try:
            key = serialization.load_pem_private_key(pair.key, None)
            for certificate in x509.load_pem_x509_certificates(pair.certificate):
                _ = certificate.subject, certificate.extensions  # decoded lazily; may be damaged
                if isinstance(key, ec.EllipticCurvePrivateKey) and (
                    key.public_key() == certificate.public_key()
                ):
                    return cls(certificate, key)
        except (TypeError, UnsupportedAlgorithm, *DECODING_ERRORS) as error:
            # TypeError means that the key has a password.
            raise ValueError(str(error)) from None
        raise ValueError("the key is not that of the certificate")

    def check_intact(self, issued: Iterable[x509.Certificate]) -> None:
        """Raise ValueError if the CA's certificate is damaged, although it can be decoded.

        A root's own signature covers all of it. Of an intermediate, only the name can be checked,
        against the certificates that it has issued.
        """
        own = self._certificate
        with suppress(InvalidSignature, UnsupportedAlgorithm, ValueError):
            if self._is_root():
                own.verify_directly_issued_by(own)
            if all(each.issuer == own.subject for each in issued if self._has_signed(each)):
                return
        raise ValueError(
            f"the CA certificate is damaged; restore {names.CA_FILE} from the copy in a "
            "subdirectory"
        )

    def _is_root(self) -> bool:
        """Only a root may omit the key identifier of its issuer (RFC 5280 §4.2.1.1)."""
        own = self._certificate
        try:
            issuer = own.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value
        except x509.ExtensionNotFound:
            return True
        has_own_key = issuer.key_identifier == self._key_identifier().key_identifier
        return has_own_key or own.issuer == own.subject

    @property
    def expires_at(self) -> datetime:
        """When the CA's own certificate expires, and with it every certificate that it signed."""
        return self._certificate.not_valid_after_utc

    @property
    def has_expired(self) -> bool:
        """Whether the CA's own certificate has expired."""
        return self.expires_at <= datetime.now(UTC)

    @property
    def pair(self) -> KeyPair:
        """The CA's certificate and key, in PEM."""
        return _pair(self._certificate, self._key)

    def for_node(
        self, node_id: str, hosts: Iterable[str] = (), now: datetime | None = None
    ) -> KeyPair:
        """Issue a node certificate for these hosts and localhost. The id ``*`` means any node."""
        uri = f"{NODE_URI}{node_id}"
        names = [_host_name(host) for host in dict.fromkeys((*_LOOPBACK_HOSTS, *hosts))]
        common_name = "any node" if node_id == ANY_NODE else node_id
        return self._issue(
            common_name, [x509.UniformResourceIdentifier(uri), *names], _NODE_PURPOSES, now
        )

    def for_user(self, user: str, now: datetime | None = None) -> KeyPair:
        """Issue a client certificate for a user."""
        names = [x509.UniformResourceIdentifier(f"{USER_URI}{escape_name(user)}")]
        common_name = user.encode()[:64].decode(errors="ignore")  # the limit of RFC 5280
        return self._issue(common_name, names, _USER_PURPOSES, now)

    def renew(self, old: x509.Certificate, hosts: Iterable[str] = ()) -> KeyPair:
        """Issue a certificate with the same names and purposes, more hosts, and a new key."""
        subjects = old.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        purposes = old.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
        name = str(old.subject.get_attributes_for_oid(NameOID.COMMON_NAME)[0].value)
        kept = [each for each in subjects if not str(each.value).startswith(ISSUED_URI)]
        all_names = dict.fromkeys((*kept, *map(_host_name, hosts)))
        return self._issue(name, list(all_names), list(purposes), None)

    def _key_identifier(self) -> x509.AuthorityKeyIdentifier:
        """Return the key identifier from the CA's certificate, which another tool may have made."""
        try:
            subject_key_id = self._certificate.extensions.get_extension_for_class(
                x509.SubjectKeyIdentifier
            )
        except x509.ExtensionNotFound:
            return x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(subject_key_id.value)

    def has_issued(self, certificate: bytes) -> bool:
        """Return whether this CA has signed a PEM certificate. False for a damaged one."""
        with suppress(ValueError, *DECODING_ERRORS):
            return self._has_signed(x509.load_pem_x509_certificate(certificate))
        return False

    def _has_signed(self, certificate: x509.Certificate) -> bool:
        signed = certificate.signature, certificate.tbs_certificate_bytes
        try:
            self._key.public_key().verify(*signed, ec.ECDSA(hashes.SHA256()))
        except InvalidSignature:
            return False
        return True

    def _issue(
        self,
        name: str,
        names: Sequence[x509.GeneralName],
        purposes: list[x509.ObjectIdentifier],
        now: datetime | None,
    ) -> KeyPair:
        key = ec.generate_private_key(ec.SECP256R1())
        if purposes == _USER_PURPOSES:
            issued_ms = int((now or datetime.now(UTC)).timestamp() * 1000)
            names = [*names, x509.UniformResourceIdentifier(f"{ISSUED_URI}{issued_ms}")]
        builder = _builder(_name(name), self._certificate.subject, key, CERTIFICATE_DAYS, now)
        extensions: list[tuple[x509.ExtensionType, bool]] = [
            (x509.BasicConstraints(ca=False, path_length=None), True),
            (_usage(signs_certificates=False), True),
            (x509.ExtendedKeyUsage(purposes), False),
            (x509.SubjectAlternativeName(names), False),
            (self._key_identifier(), False),
        ]
        for extension, is_critical in extensions:
            builder = builder.add_extension(extension, critical=is_critical)
        return _pair(builder.sign(self._key, hashes.SHA256()), key)


def renew_certificate(
    ca: CertificateAuthority, certificate: bytes, hosts: Iterable[str] = ()
) -> KeyPair:
    """Return a replacement for a PEM certificate; raises ValueError if it is not like ours."""
    try:
        return ca.renew(x509.load_pem_x509_certificate(certificate), hosts)
    except (*DECODING_ERRORS, x509.ExtensionNotFound, IndexError) as error:
        raise ValueError(str(error)) from None


def _builder(
    name: x509.Name,
    issuer: x509.Name,
    key: ec.EllipticCurvePrivateKey,
    days: int,
    now: datetime | None,
) -> x509.CertificateBuilder:
    valid_from = (now or datetime.now(UTC)) - _BACKDATE
    identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    return (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(valid_from)
        .not_valid_after(valid_from + timedelta(days=days))
        .add_extension(identifier, critical=False)
    )


def _name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def _usage(*, signs_certificates: bool) -> x509.KeyUsage:
    """Return the key usage extension. Python rejects a CA without one."""
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _host_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _pair(certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> KeyPair:
    return KeyPair(
        certificate.public_bytes(serialization.Encoding.PEM),
        key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        ),
    )

"""Certificates as companies and kubeadm issue them, without anchor's URIs."""

from __future__ import annotations

import ipaddress
from datetime import UTC, datetime, timedelta
from itertools import count

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

SERVER, CLIENT = (ExtendedKeyUsageOID.SERVER_AUTH,), (ExtendedKeyUsageOID.CLIENT_AUTH,)
BOTH = SERVER + CLIENT
_numbers = count()


class Issued:
    """A certificate and its key in ``directory``. Without an issuer it is a root CA."""

    def __init__(
        self, directory, name, issuer=None, purposes=(), names=(), *, is_ca=False, days=90, bits=0
    ):
        self.directory, self._issuer = directory, issuer
        self._key = (
            rsa.generate_private_key(65537, bits)
            if bits
            else ec.generate_private_key(ec.SECP256R1())
        )
        common_names = [name] if isinstance(name, str) else name
        self._subject = x509.Name(
            x509.NameAttribute(NameOID.COMMON_NAME, each) for each in common_names
        )
        signer, public, now = issuer or self, self._key.public_key(), datetime.now(UTC)
        extensions = [
            x509.BasicConstraints(ca=is_ca or not issuer, path_length=None),
            x509.SubjectKeyIdentifier.from_public_key(public),
            x509.AuthorityKeyIdentifier.from_issuer_public_key(signer._key.public_key()),
            *([x509.ExtendedKeyUsage(purposes)] if purposes else []),
            *([x509.SubjectAlternativeName(map(_alternative_name, names))] if names else []),
        ]
        dates = now - timedelta(days=30), now + timedelta(days=days)
        builder = x509.CertificateBuilder(
            signer._subject, self._subject, public, x509.random_serial_number(), *dates
        )
        for extension in extensions:
            builder = builder.add_extension(extension, critical=False)
        pem = serialization.Encoding.PEM
        self.pem = builder.sign(signer._key, hashes.SHA256()).public_bytes(pem)
        self.file = directory / f"{next(_numbers)}.crt"
        self.key = self.file.with_suffix(".key")
        self.file.write_bytes(self.pem + b"".join(each.pem for each in self._intermediates()))
        plain = serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption()
        self.key.write_bytes(self._key.private_bytes(pem, *plain))
        self.key.chmod(0o600)

    def issue(self, name, purposes=(), names=(), **options):
        return Issued(self.directory, name, self, purposes, names, **options)

    def without_intermediates(self):
        self.file.write_bytes(self.pem)
        return self

    def _intermediates(self):
        issuer = self._issuer
        return [issuer, *issuer._intermediates()] if issuer and issuer._issuer else []


def _alternative_name(text):
    if text.startswith("urn:"):
        return x509.UniformResourceIdentifier(text)
    try:
        return x509.IPAddress(ipaddress.ip_address(text))
    except ValueError:
        return x509.DNSName(text)


def port_flags(prefix, certificate, ca):
    """Return the flags of the client port (prefix "") or the peer port (prefix "peer-")."""
    files = {"cert": certificate.file, "key": certificate.key, "trusted-ca": ca.file}
    return [f"--{prefix}{name}-file={path}" for name, path in files.items()]

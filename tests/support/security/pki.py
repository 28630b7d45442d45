"""Certificate directories and CAs for tests."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from anchor.security import pki_directory
from anchor.security.certificates import CertificateAuthority
from anchor.security.names import ADMIN_HASH_FILE, CA_FILE, NODE_FILES, USER_FILES
from anchor.settings import CredentialFiles


def create_pki(directory: Path, *node_ids: str, users: tuple[str, ...] = ()) -> Path:
    """Create a directory as ``secure new`` does, for these nodes and users."""
    pki_directory.create(directory, dict.fromkeys(node_ids, ()))
    if users:
        pki_directory.add(directory, {}, users)
    return directory


def files_in(path: Path) -> CredentialFiles:
    """Return the credential files in a node's or user's directory."""
    certificate, key = USER_FILES if (path / USER_FILES[0]).exists() else NODE_FILES
    return CredentialFiles(path / certificate, path / key, path / CA_FILE, path / ADMIN_HASH_FILE)


def intermediate_ca() -> tuple[CertificateAuthority, bytes]:
    """Return an intermediate CA and the PEM certificate of its root."""
    root, issuing = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
    root_certificate, issuing_certificate = (
        _certificate("root", root, root),
        _certificate("for us", issuing, root),
    )
    return CertificateAuthority(issuing_certificate, issuing), root_certificate.public_bytes(
        serialization.Encoding.PEM
    )


def _certificate(
    name: str, key: ec.EllipticCurvePrivateKey, root: ec.EllipticCurvePrivateKey
) -> x509.Certificate:
    """Return a CA certificate signed by the root key."""
    issuer, subject = (
        x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, each)]) for each in ("root", name)
    )
    now = datetime.now(UTC)
    usage = x509.KeyUsage(*(index == 5 for index in range(9)))  # only key_cert_sign
    public = key.public_key()
    return (
        x509.CertificateBuilder(issuer, subject, public, 1, now, now + timedelta(days=1))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(public), critical=False)
        .sign(root, hashes.SHA256())
    )

"""The directory that ``secure new`` creates: a CA, and one subdirectory to copy to each node.

Only renewal overwrites existing files. Each new directory appears atomically.
"""

from __future__ import annotations

import ipaddress
import os
import secrets
import shutil
import tempfile
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from anchor.security import names
from anchor.security.names import ANY_NODE, NODE_URI, USER_URI, escape_name
from anchor.security.users import hash_token, new_token

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

ANY_NODE_DIRECTORY = "any-node"

Contents = dict[str, bytes]


class PkiError(Exception):
    """The operation failed. The message gives the reason and a hint."""


def create(directory: Path, nodes: Mapping[str, Iterable[str]]) -> list[Path]:
    """Create a CA, the administrator token and a directory per node (``nodes``: hosts by id)."""
    if directory.exists() and (not directory.is_dir() or any(directory.iterdir())):
        raise PkiError(f"{directory} already exists; add to it with secure add, or name another")
    ca = CertificateAuthority.new()
    ca_files = {names.CA_FILE: ca.pair.certificate, names.CA_KEY_FILE: ca.pair.key}
    _create_atomically(directory, ca_files | _new_admin_files())
    return add(directory, nodes)


def _new_admin_files() -> Contents:
    """Generate an administrator token, and the hash that nodes are given."""
    token = new_token()
    admin_hash = hash_token(token.encode()).hex()
    return {
        names.ADMIN_TOKEN_FILE: f"{token}\n".encode(),
        names.ADMIN_HASH_FILE: f"{admin_hash}\n".encode(),
    }


def add(
    directory: Path, nodes: Mapping[str, Iterable[str]], users: Iterable[str] = ()
) -> list[Path]:
    """Create directories for more nodes and users, and return their paths."""
    ca = _load_ca(directory)
    new_files: dict[Path, Contents] = {}
    for node_id, hosts in nodes.items():
        subdirectory = directory / (ANY_NODE_DIRECTORY if node_id == names.ANY_NODE else node_id)
        new_files[subdirectory] = _certificate_files(
            ca, ca.for_node(node_id, hosts), names.NODE_FILES
        )
        new_files[subdirectory][names.ADMIN_HASH_FILE] = (
            directory / names.ADMIN_HASH_FILE
        ).read_bytes()
    for user in users:
        pair = ca.for_user(user)
        new_files[directory / f"user-{escape_name(user)}"] = _certificate_files(
            ca, pair, names.USER_FILES
        )
    for subdirectory in new_files:
        if subdirectory.exists():
            raise PkiError(f"{subdirectory} already exists; renew it with secure renew {directory}")
    for subdirectory, contents in new_files.items():
        _create_atomically(subdirectory, contents)
    return list(new_files)


def renew(directory: Path) -> list[Path]:
    """Replace the certificate and key in every subdirectory, keeping the names."""
    ca = _load_ca(directory)
    updated = []
    for certificate_name, key_name in (names.NODE_FILES, names.USER_FILES):
        for old in sorted(directory.glob(f"*/{certificate_name}")):
            try:
                pair = renew_certificate(ca, old.read_bytes())
            except ValueError as error:
                message = f"{old} cannot be renewed: {error}; remove {old.parent}, and add it again"
                raise PkiError(message) from None
            # The key first. A node that reloads now finds a mismatch and tries again later.
            _replace(old.parent / key_name, pair.key)
            _replace(old, pair.certificate)
            updated.append(old.parent)
    if not updated:
        raise PkiError(
            f"{directory} has no subdirectory with a certificate; create one with secure add"
        )
    return updated


def replace_administrator(directory: Path) -> list[Path]:
    """Create a new administrator token and write its hash to every node directory here.

    ``directory`` may itself be a node's directory, so that an operator with access to the machine
    can recover. It may also be a new directory, for nodes whose certificates are elsewhere.
    """
    subdirectories = [old.parent for old in sorted(directory.glob(f"*/{names.ADMIN_HASH_FILE}"))]
    new_files = _new_admin_files()
    if not directory.exists():
        _create_atomically(directory, new_files)
        return [directory]
    marker_files = names.ADMIN_HASH_FILE, names.NODE_FILES[0]
    if not (subdirectories or any((directory / name).exists() for name in marker_files)):
        raise PkiError(f"{directory} has no node certificate; use the output of secure new")
    for name, content in new_files.items():
        _replace(directory / name, content)
    for subdirectory in subdirectories:
        _replace(subdirectory / names.ADMIN_HASH_FILE, new_files[names.ADMIN_HASH_FILE])
    return subdirectories or [directory]


def _certificate_files(ca: CertificateAuthority, pair: KeyPair, files: tuple[str, str]) -> Contents:
    return {
        names.CA_FILE: ca.pair.certificate,
        files[0]: pair.certificate,
        files[1]: pair.key,
    }


def _load_ca(directory: Path) -> CertificateAuthority:
    paths = directory / names.CA_FILE, directory / names.CA_KEY_FILE
    try:
        ca = CertificateAuthority.load(KeyPair(*(path.read_bytes() for path in paths)))
        ca.check_intact(_certificates_below(directory))
    except FileNotFoundError as error:
        raise PkiError(f"{error.filename} is missing; use the output of secure new") from None
    except ValueError as error:
        raise PkiError(f"{paths[0]} and {paths[1]} cannot be used: {error}") from None
    if ca.expires_at <= datetime.now(UTC):
        raise PkiError(
            f"the CA certificate {paths[0]} expired on {ca.expires_at:%Y-%m-%d}, so nodes "
            "would reject what it signs; create a new CA in another directory with secure new"
        )
    return ca


def _certificates_below(directory: Path) -> Iterator[x509.Certificate]:
    """Yield the readable certificates in the subdirectories."""
    for path in directory.glob("*/*.crt"):
        with suppress(OSError, ValueError, *_DECODING_ERRORS):
            yield x509.load_pem_x509_certificate(path.read_bytes())


def ca_expiry_warning(directory: Path) -> str:
    """Return a warning if the CA expires before the certificates that it signs today."""
    expires_at = _load_ca(directory).expires_at
    if expires_at >= datetime.now(UTC) + timedelta(days=CERTIFICATE_DAYS):
        return ""
    return (
        f"The CA expires on {expires_at:%Y-%m-%d}, and these certificates stop working then.\n"
        "Replace the CA before that date: see anchor.pyz help security."
    )


def _create_atomically(directory: Path, contents: Contents) -> None:
    """Atomically create a directory with these files."""
    directory.parent.mkdir(parents=True, exist_ok=True)
    staging = Path(tempfile.mkdtemp(prefix=f".{directory.name}-", dir=directory.parent))
    try:
        for name, content in contents.items():
            _write(staging / name, content)
        staging.rename(directory)
    except OSError:
        shutil.rmtree(staging, ignore_errors=True)
        raise


def _replace(path: Path, content: bytes) -> None:
    temporary = path.with_name(f".{path.name}.new")
    temporary.unlink(missing_ok=True)
    _write(temporary, content)
    if os.geteuid() == 0:  # a node that runs as another user must still be able to read it
        with suppress(OSError):
            previous = path.stat()
            os.lchown(temporary, previous.st_uid, previous.st_gid)
    temporary.replace(path)


def _write(path: Path, content: bytes) -> None:
    """Write and fsync a new file. Only certificates are readable by other users."""
    mode = 0o644 if path.name.strip(".").removesuffix(".new").endswith(".crt") else 0o600
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    with os.fdopen(file, "wb") as opened:
        opened.write(content)
        opened.flush()
        os.fsync(file)


# --------------------------------------------------------------------- certificates
# A cluster's certificate authority (CA), which issues node and user certificates.
#
# The identity is a URI in the subject alternative names: ``urn:anchor:node:ID`` (``*`` for any node
# of the cluster) or ``urn:anchor:user:NAME``. No certificate has both, and only node certificates
# allow server authentication (RFC 5280 §4.2.1.12), so a user cannot impersonate a node.
#
# Keys use the curve P-256, which makes a handshake a third as expensive as with RSA.

CA_DAYS = 3650
CERTIFICATE_DAYS = 825
"""The longest validity that Apple's systems accept for a server certificate."""
_LOOPBACK_HOSTS = ("localhost", "127.0.0.1", "::1")
_DECODING_ERRORS = x509.DuplicateExtension, x509.InvalidVersion, x509.UnsupportedGeneralNameType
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
        """Load an existing CA; raises ValueError."""
        try:
            certificate = x509.load_pem_x509_certificate(pair.certificate)
            _ = certificate.subject, certificate.extensions  # decoded lazily, and may be damaged
            key = serialization.load_pem_private_key(pair.key, None)
            if isinstance(key, ec.EllipticCurvePrivateKey) and (
                key.public_key() == certificate.public_key()
            ):
                return cls(certificate, key)
        except (TypeError, UnsupportedAlgorithm, *_DECODING_ERRORS) as error:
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

    def renew(self, old: x509.Certificate) -> KeyPair:
        """Issue a certificate with the same names and purposes, and a new key."""
        subjects = old.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        purposes = old.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
        name = str(old.subject.get_attributes_for_oid(NameOID.COMMON_NAME)[0].value)
        return self._issue(name, list(subjects), list(purposes), None)

    def _key_identifier(self) -> x509.AuthorityKeyIdentifier:
        """Return the key identifier from the CA's certificate, which another tool may have made."""
        try:
            subject_key_id = self._certificate.extensions.get_extension_for_class(
                x509.SubjectKeyIdentifier
            )
        except x509.ExtensionNotFound:
            return x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(subject_key_id.value)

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


def renew_certificate(ca: CertificateAuthority, certificate: bytes) -> KeyPair:
    """Return a replacement for a PEM certificate; raises ValueError if it is not like ours."""
    try:
        return ca.renew(x509.load_pem_x509_certificate(certificate))
    except (*_DECODING_ERRORS, x509.ExtensionNotFound, IndexError) as error:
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
    """Return the key usage extension. From 3.13 on, Python rejects a CA without one."""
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

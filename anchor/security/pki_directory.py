"""The directory that ``secure new`` creates: a CA, and one subdirectory to copy to each node.

Only a renewal or a new host name overwrites existing files. Every change is atomic and durable.
:mod:`anchor.security.ca_rotation` replaces the CA.
"""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from shlex import quote
from typing import TYPE_CHECKING, NamedTuple

from cryptography import x509

from anchor.conventions.files import read_bytes, read_pem
from anchor.security import names
from anchor.security.certificates import (
    CERTIFICATE_DAYS,
    DECODING_ERRORS,
    CertificateAuthority,
    KeyPair,
    renew_certificate,
)
from anchor.security.names import escape_name
from anchor.security.private_files import Contents, create_directory, replace_files
from anchor.security.users import hash_token, new_token
from anchor.system.file_status import exists, glob, is_dir

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping
    from pathlib import Path

_PEM_KEY = re.compile(rb"-----BEGIN PRIVATE KEY-----.*?-----END PRIVATE KEY-----", re.DOTALL)
_GITIGNORE = {".gitignore": b"# Private keys and tokens do not belong in a repository.\n*\n"}


class Issued(NamedTuple):
    """The subdirectories that are new, and those whose certificate was replaced."""

    created: list[Path]
    renewed: list[Path]


class PkiError(Exception):
    """The operation failed. The message gives the reason and a hint."""


def create(directory: Path, nodes: Mapping[str, Iterable[str]]) -> list[Path]:
    """Create a CA, the administrator token and a directory per node (``nodes``: hosts by id)."""
    if exists(directory) and (not is_dir(directory) or any(directory.iterdir())):
        raise PkiError(f"{directory} already exists; add to it with secure add, or name another")
    ca = CertificateAuthority.new()
    ca_files = {names.CA_FILE: ca.pair.certificate, names.CA_KEY_FILE: ca.pair.key}
    create_directory(directory, _GITIGNORE | ca_files | _new_admin_files())
    return add(directory, nodes).created


def _new_admin_files() -> Contents:
    """Generate an administrator token, and the hash that nodes are given."""
    token = new_token()
    admin_hash = hash_token(token.encode()).hex()
    return {
        names.ADMIN_TOKEN_FILE: f"{token}\n".encode(),
        names.ADMIN_HASH_FILE: f"{admin_hash}\n".encode(),
    }


def add(directory: Path, nodes: Mapping[str, Iterable[str]], users: Iterable[str] = ()) -> Issued:
    """Create directories for more nodes and users. An existing node gains the new hosts."""
    ca = _load_ca(directory)
    trusted = _own_cas(directory) or ca.pair.certificate
    new_files: dict[Path, Contents] = {}
    renewed: dict[Path, KeyPair] = {}
    for node_id, hosts in nodes.items():
        subdirectory = directory / (
            names.ANY_NODE_DIRECTORY if node_id == names.ANY_NODE else node_id
        )
        if exists(old := subdirectory / names.NODE_FILES[0]):
            renewed[subdirectory] = _with_more_hosts(ca, old, hosts)
            continue
        new_files[subdirectory] = _certificate_files(
            trusted, ca.for_node(node_id, hosts), names.NODE_FILES
        )
        new_files[subdirectory][names.ADMIN_HASH_FILE] = read_bytes(
            directory / names.ADMIN_HASH_FILE
        )
    for user in users:
        pair = ca.for_user(user)
        new_files[directory / f"user-{escape_name(user)}"] = _certificate_files(
            trusted, pair, names.USER_FILES
        )
    for subdirectory in new_files:
        if exists(subdirectory):
            word = quote(str(directory))
            raise PkiError(f"{subdirectory} already exists; renew it with secure renew {word}")
    for subdirectory, contents in new_files.items():
        create_directory(subdirectory, contents)
    for subdirectory, pair in renewed.items():
        _replace_pair(subdirectory, pair, names.NODE_FILES)
    return Issued(list(new_files), list(renewed))


def _own_cas(directory: Path) -> bytes:
    """Return the trusted certificates whose keys are in ``ca.key``: two during a rotation."""
    trusted, certificates = read_file(directory / names.CA_FILE), b""
    for key in keys_in(read_file(directory / names.CA_KEY_FILE)):
        with suppress(ValueError):  # an interrupted step has not added it, or has removed it
            certificates += CertificateAuthority.load(KeyPair(trusted, key)).pair.certificate
    return certificates


def keys_in(pem: bytes) -> list[bytes]:
    """Return the private keys that have the format in which ``secure`` writes them."""
    return [key + b"\n" for key in _PEM_KEY.findall(pem)]


def _with_more_hosts(ca: CertificateAuthority, old: Path, hosts: Iterable[str]) -> KeyPair:
    pair = _renewed(ca, old, hosts)
    if _alternative_names(pair.certificate) == _alternative_names(read_pem(old)):
        raise PkiError(
            f"{old.parent} already exists, and has these names; "
            f"renew it with secure renew {quote(str(old.parent.parent))}"
        )
    return pair


def _alternative_names(certificate: bytes) -> set[x509.GeneralName]:
    extensions = x509.load_pem_x509_certificate(certificate).extensions
    return set(extensions.get_extension_for_class(x509.SubjectAlternativeName).value)


def renew(directory: Path) -> list[Path]:
    """Replace the certificate and key in every subdirectory, keeping the names."""
    ca, pairs = _load_ca(directory), pairs_below(directory)
    for subdirectory, files in pairs:
        renew_pair(ca, subdirectory, files)
    return [subdirectory for subdirectory, _ in pairs]


def pairs_below(directory: Path) -> list[tuple[Path, tuple[str, str]]]:
    """Return each subdirectory with the names of its certificate and key; at least one."""
    pairs = [
        (subdirectory, files)
        for files in (names.NODE_FILES, names.USER_FILES)
        for subdirectory in _subdirectories_with(directory, files[0])
    ]
    if not pairs:
        raise PkiError(
            f"{directory} has no subdirectory with a certificate; create one with secure add"
        )
    return pairs


def _subdirectories_with(directory: Path, name: str) -> list[Path]:
    """Raises OSError for one that cannot be searched, so that no node is skipped."""
    own = (each for each in glob(directory, "*") if each.name != "lost+found")
    return sorted(each for each in own if exists(each / name))


def renew_pair(ca: CertificateAuthority, subdirectory: Path, files: tuple[str, str]) -> None:
    """Replace one certificate and its key, keeping the names."""
    _replace_pair(subdirectory, _renewed(ca, subdirectory / files[0]), files)


def _renewed(ca: CertificateAuthority, old: Path, hosts: Iterable[str] = ()) -> KeyPair:
    try:
        return renew_certificate(ca, read_file(old), hosts)
    except ValueError as error:
        message = f"{old} cannot be renewed: {error}; remove {old.parent}, and add it again"
        raise PkiError(message) from None


def _replace_pair(directory: Path, pair: KeyPair, files: tuple[str, str]) -> None:
    replace_files(directory, dict(zip(files, (pair.certificate, pair.key), strict=True)))


def replace_administrator(directory: Path) -> list[Path]:
    """Create a new administrator token and write its hash to every node directory here.

    ``directory`` may itself be a node's directory, so that an operator with access to the machine
    can recover. It may also be a new directory, for nodes whose certificates are elsewhere.
    """
    subdirectories = _subdirectories_with(directory, names.ADMIN_HASH_FILE)
    new_files = _new_admin_files()
    if not exists(directory):
        create_directory(directory, _GITIGNORE | new_files)
        return [directory]
    marker_files = names.ADMIN_HASH_FILE, names.NODE_FILES[0]
    if not (subdirectories or any(exists(directory / name) for name in marker_files)):
        raise PkiError(f"{directory} has no node certificate; use the output of secure new")
    replace_files(directory, new_files)
    for subdirectory in subdirectories:
        replace_files(subdirectory, {names.ADMIN_HASH_FILE: new_files[names.ADMIN_HASH_FILE]})
    return subdirectories or [directory]


def _certificate_files(trusted: bytes, pair: KeyPair, files: tuple[str, str]) -> Contents:
    return {
        names.CA_FILE: trusted,
        files[0]: pair.certificate,
        files[1]: pair.key,
    }


def read_ca(directory: Path) -> CertificateAuthority:
    """Return the CA that signs, even if it has expired. Raises PkiError."""
    paths = directory / names.CA_FILE, directory / names.CA_KEY_FILE
    try:
        ca = CertificateAuthority.load(KeyPair(*map(read_file, paths)))
        ca.check_intact(_certificates_below(directory))
    except ValueError as error:
        raise PkiError(f"{paths[0]} and {paths[1]} cannot be used: {error}") from None
    return ca


def _load_ca(directory: Path) -> CertificateAuthority:
    ca = read_ca(directory)
    if ca.has_expired:
        raise PkiError(
            f"the CA certificate {directory / names.CA_FILE} expired on {ca.expires_at:%Y-%m-%d}, "
            "so nodes would reject what it signs; "
            f"replace the CA with secure rotate {quote(str(directory))}"
        )
    return ca


def read_file(path: Path) -> bytes:
    """Return a certificate or a key. Raises PkiError."""
    try:
        return read_pem(path)
    except FileNotFoundError:
        raise PkiError(f"{path} is missing; use the output of secure new") from None
    except OSError as error:
        raise PkiError(f"{path}: {error.strerror}") from None


def _certificates_below(directory: Path) -> Iterator[x509.Certificate]:
    """Yield the readable certificates in the subdirectories."""
    for path in directory.glob("*/*.crt"):
        with suppress(OSError, ValueError, *DECODING_ERRORS):
            yield x509.load_pem_x509_certificate(read_pem(path))


def ca_expiry_warning(directory: Path) -> str:
    """Return a warning if the CA expires before the certificates that it signs today."""
    expires_at = _load_ca(directory).expires_at
    if expires_at >= datetime.now(UTC) + timedelta(days=CERTIFICATE_DAYS):
        return ""
    return (
        f"The CA expires on {expires_at:%Y-%m-%d}, and these certificates stop working then.\n"
        f"Replace the CA before that date: anchor.pyz secure rotate {quote(str(directory))}"
    )

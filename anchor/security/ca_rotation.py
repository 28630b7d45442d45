"""Replaces the CA of a directory from ``secure new``, in three steps.

1. Every ``ca.crt`` gains a new CA.
2. The new CA reissues every certificate.
3. Every ``ca.crt`` loses all other CAs.

Files of consecutive steps accept each other, so the operator distributes them after each step.

During a rotation, ``ca.key`` holds the signing key, the other CA's key and the new CA's
certificate, in that order. Only its first key signs. Steps 1 and 2 write it first and step 3 writes
it last, so no file ever depends on a key that is not stored. The progress is derived from the
files, and an interrupted step counts as not taken.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.security import pki_directory
from anchor.security.certificates import CertificateAuthority, KeyPair
from anchor.security.expiry import PEM_CERTIFICATE, certificates_in
from anchor.security.names import CA_FILE, CA_KEY_FILE
from anchor.security.pki_directory import PkiError, read_file
from anchor.security.private_files import replace_files
from anchor.system.file_status import exists

if TYPE_CHECKING:
    from pathlib import Path


@dataclass(frozen=True, slots=True)
class _Keys:
    """The contents of ``ca.key`` during a rotation."""

    old_key: bytes
    new: CertificateAuthority
    is_new_signing: bool


class Rotation:
    """A directory's rotation, which need not have begun. All methods raise PkiError or OSError."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._signing = pki_directory.read_ca(directory)
        self._pairs = pki_directory.pairs_below(directory)
        self._keys = _read_keys(directory / CA_KEY_FILE)

    @property
    def subdirectories(self) -> list[Path]:
        """The directories of the nodes and users."""
        return list(dict.fromkeys(subdirectory for subdirectory, _ in self._pairs))

    @property
    def has_old_ca_expired(self) -> bool:
        """Whether the CA that is being replaced has expired. False once it is no longer trusted."""
        old_key = self._keys.old_key if self._keys else self._signing.pair.key
        with suppress(ValueError):
            trusted = read_file(self._directory / CA_FILE)
            return CertificateAuthority.load(KeyPair(trusted, old_key)).has_expired
        return False

    def steps_taken(self) -> int:
        """Return the number of complete steps: 0, 1 or 2. The last step ends the rotation."""
        if self._keys is None or self._lacking_trust(self._keys.new):
            return 0
        return 2 if self._keys.is_new_signing and not self._outdated_pairs(self._keys.new) else 1

    def take_next_step(self) -> None:
        """Take the step after those that are complete."""
        taken = self.steps_taken()
        keys = self._keys or _Keys(self._signing.pair.key, CertificateAuthority.new(), False)
        (self._trust_both, self._reissue, self._trust_only_new)[taken](keys)

    def _trust_both(self, keys: _Keys) -> None:
        self._store(keys)
        for directory in self._lacking_trust(keys.new):
            own = directory / CA_FILE
            trusted = read_file(own if exists(own) else self._directory / CA_FILE)
            if not _has_certificate(trusted, keys.new):
                trusted = trusted.rstrip() + b"\n" + keys.new.pair.certificate
            replace_files(directory, {CA_FILE: trusted})

    def _reissue(self, keys: _Keys) -> None:
        self._store(_Keys(keys.old_key, keys.new, is_new_signing=True))
        for subdirectory, files in self._outdated_pairs(keys.new):
            pki_directory.renew_pair(keys.new, subdirectory, files)

    def _trust_only_new(self, keys: _Keys) -> None:
        for directory in (*self.subdirectories, self._directory):
            replace_files(directory, {CA_FILE: keys.new.pair.certificate})
        replace_files(self._directory, {CA_KEY_FILE: keys.new.pair.key})
        self._signing, self._keys = keys.new, None

    def _store(self, keys: _Keys) -> None:
        new = keys.new.pair
        both = (new.key, keys.old_key) if keys.is_new_signing else (keys.old_key, new.key)
        replace_files(self._directory, {CA_KEY_FILE: b"".join((*both, new.certificate))})
        self._keys = keys

    def _lacking_trust(self, new: CertificateAuthority) -> list[Path]:
        """Return the directories whose ``ca.crt`` lacks the new CA, the top one first."""
        files = (each / CA_FILE for each in (self._directory, *self.subdirectories))
        return [f.parent for f in files if not (exists(f) and _has_certificate(read_file(f), new))]

    def _outdated_pairs(self, new: CertificateAuthority) -> list[tuple[Path, tuple[str, str]]]:
        """Return the pairs of another CA, and those that an interruption has left as links."""
        return [
            (subdirectory, files)
            for subdirectory, files in self._pairs
            if not new.has_issued(read_file(subdirectory / files[0]))
            or any((subdirectory / name).is_symlink() for name in files)
        ]


def _read_keys(path: Path) -> _Keys | None:
    """Return None unless a rotation has begun."""
    content = read_file(path)
    keys = pki_directory.keys_in(content)
    if len(keys) < 2:
        return None
    certificate = "".join(PEM_CERTIFICATE.findall(content.decode())).encode()
    first, second, *_ = keys
    for new_key, old_key in (first, second), (second, first):
        with suppress(ValueError):
            new = CertificateAuthority.load(KeyPair(certificate, new_key))
            return _Keys(old_key, new, is_new_signing=new_key == first)
    raise PkiError(f"{path} has two keys, but not the new CA's certificate; restore it from a copy")


def _has_certificate(bundle: bytes, ca: CertificateAuthority) -> bool:
    return next(certificates_in(ca.pair.certificate.decode())) in certificates_in(bundle.decode())

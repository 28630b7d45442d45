"""A node reports the earliest expiry in its chain, and an expired CA signs nothing."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from anchor.api.auth.certificate_monitor import CertificateMonitor
from anchor.node.events import Events
from anchor.security import pki_directory
from anchor.security.certificates import CertificateAuthority
from anchor.security.credentials import BadCredentials, Credentials
from anchor.security.names import CA_FILE, CA_KEY_FILE
from tests.support.security.pki import create_pki, files_in

LEAF_DAYS = 825


class Ca:
    """A CA certificate that expires in so many days; it is self-signed without an issuer."""

    def __init__(
        self,
        name: str,
        days: int,
        issuer: Ca | None = None,
        key: ec.EllipticCurvePrivateKey | None = None,
    ) -> None:
        self.name = x509.Name.from_rfc4514_string(f"CN={name}")
        self.key = key or ec.generate_private_key(ec.SECP256R1())
        issuer, now, public = issuer or self, datetime.now(UTC), self.key.public_key()
        dates = now - timedelta(days=100), now + timedelta(days=days)
        issuer_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer.key.public_key())
        certificate = (
            x509.CertificateBuilder(
                issuer.name, self.name, public, x509.random_serial_number(), *dates
            )
            .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(public), critical=False)
            .add_extension(issuer_id, critical=False)
            .sign(issuer.key, hashes.SHA256())
        )
        self.pem: bytes = certificate.public_bytes(serialization.Encoding.PEM)
        self.ca = CertificateAuthority(certificate, self.key)


def load(path: Path, issuer: Ca, trusted: Sequence[Ca], sent: Sequence[Ca] = ()) -> Credentials:
    """Load a node's files, with ``trusted`` in ca.crt and ``sent`` after its own certificate."""
    files, pair = files_in(path), issuer.ca.for_node("n1")
    files.ca.write_bytes(b"".join(ca.pem for ca in trusted))
    files.certificate.write_bytes(pair.certificate + b"".join(ca.pem for ca in sent))
    files.key.write_bytes(pair.key)
    files.key.chmod(0o600)
    return Credentials(files, "n1")


@pytest.mark.parametrize("intermediate_file", ["ca.crt", "node.crt"])
@pytest.mark.parametrize("expiring", ["root", "intermediate"])
def test_a_ca_that_expires_first_is_reported(
    tmp_path: Path, expiring: str, intermediate_file: str
) -> None:
    """The status and the metric have its days, and the warning names it and its file."""
    days = {"root": 3000, "intermediate": 3000, expiring: 2}
    root = Ca("root", days["root"])
    intermediate = Ca("intermediate", days["intermediate"], root)
    if intermediate_file == "ca.crt":
        credentials = load(tmp_path, intermediate, [intermediate, root])
    else:
        credentials = load(tmp_path, intermediate, [root], [intermediate])
    events = Events()
    certificate = CertificateMonitor(credentials, events)
    assert certificate.days_left == 2.0
    certificate.poll()
    file = tmp_path / ("ca.crt" if expiring == "root" else intermediate_file)
    (warning,) = events.after(0)
    assert f"(commonName={expiring}) in {file} expires in 2 days" in warning.message


@pytest.mark.costly
@pytest.mark.parametrize("days", [2, -2])
@pytest.mark.parametrize("old_first", [True, False])
def test_cas_that_the_chain_does_not_need_are_ignored(
    tmp_path: Path, days: int, *, old_first: bool
) -> None:
    """These are an unrelated CA, a predecessor, an earlier certificate and a cross-signed one."""
    root, other = Ca("root", 3000), Ca("other", days)
    old = [other, Ca("root", days), Ca("root", days, key=root.key), Ca("root", 9, other, root.key)]
    credentials = load(tmp_path, root, [*old, root] if old_first else [root, *old])
    assert credentials.days_left == pytest.approx(LEAF_DAYS, abs=1)


def test_a_successor_with_the_same_name_does_not_hide_the_expiry(tmp_path: Path) -> None:
    """The node's certificate is still signed by the old key."""
    old = Ca("root", 2)
    assert load(tmp_path, old, [Ca("root", 3000), old]).days_left == pytest.approx(2, abs=0.1)


def test_an_expired_intermediate_is_rejected_with_the_file_that_holds_it(tmp_path: Path) -> None:
    """The root in ca.crt is valid."""
    root = Ca("root", 3000)
    intermediate = Ca("intermediate", -2, root)
    with pytest.raises(BadCredentials, match=r"node\.crt: its CA certificate .* expired on"):
        load(tmp_path, intermediate, [root], [intermediate])


def replace_ca(directory: Path, days: int) -> None:
    """Give a directory of ``secure new`` a CA that expires in so many days."""
    pair = Ca("root", days).ca.pair
    (directory / CA_FILE).write_bytes(pair.certificate)
    (directory / CA_KEY_FILE).write_bytes(pair.key)


def test_an_expired_ca_signs_nothing_and_an_expiring_one_warns(tmp_path: Path) -> None:
    """No file changes when ``secure renew`` or ``secure add`` fails."""
    directory = create_pki(tmp_path / "secure", "n1")
    assert not pki_directory.ca_expiry_warning(directory)
    replace_ca(directory, 2)
    assert pki_directory.ca_expiry_warning(directory).startswith("The CA expires on ")
    replace_ca(directory, -2)
    before = {path: path.read_bytes() for path in directory.glob("*/*")}
    with pytest.raises(pki_directory.PkiError, match=r"ca\.crt expired on"):
        pki_directory.renew(directory)
    with pytest.raises(pki_directory.PkiError, match=r"ca\.crt expired on"):
        pki_directory.add(directory, {"n2": ()}, ["bob"])
    assert {path: path.read_bytes() for path in directory.glob("*/*")} == before

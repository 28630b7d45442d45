"""Validation errors and reloading of a node's certificate files."""

from __future__ import annotations

import logging
import os
import shutil
import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from anchor.security import pki_directory
from anchor.security.certificates import CertificateAuthority, KeyPair
from anchor.security.credentials import Credentials, load
from anchor.security.names import CA_FILE, CA_KEY_FILE, NODE_FILES
from anchor.security.validation import BadCredentials, validate
from anchor.settings import CredentialFiles
from tests.support.security.handshakes import load_error
from tests.support.security.ordinary import Issued
from tests.support.security.pki import create_pki, files_in, intermediate_ca


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    """Create certificates for two nodes, any node and a user."""
    return create_pki(tmp_path / "s", "node1", "node2", "*", users=("bob",))


def write_files(directory: Path, ca: CertificateAuthority, pair: KeyPair) -> CredentialFiles:
    """Write a node's files for this CA and key pair."""
    directory.mkdir()
    files = files_in(directory)
    files.ca.write_bytes(ca.pair.certificate)
    files.certificate.write_bytes(pair.certificate)
    files.key.write_bytes(pair.key)
    files.key.chmod(0o600)
    return files


def test_the_output_of_secure_new_loads(directory: Path) -> None:
    assert 800 < Credentials(files_in(directory / "node1"), "node1").days_left < 825
    load(files_in(directory / "any-node"), "node9")


def test_a_foreign_ca_keeps_its_own_key_identifier() -> None:
    """OpenSSL finds the issuer by that identifier."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "others")])
    now = datetime.now(UTC)
    ca_certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), 1, now, now + timedelta(days=9))
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(x509.SubjectKeyIdentifier(b"of their own"), critical=False)
        .sign(key, hashes.SHA256())
    )
    issued = x509.load_pem_x509_certificate(
        CertificateAuthority(ca_certificate, key).for_node("node1").certificate
    )
    extension = issued.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier)
    assert extension.value.key_identifier == b"of their own"


def test_a_python_without_x25519_falls_back_to_p256(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """X25519 clients then need one more round trip."""
    original = ssl.SSLContext.set_ecdh_curve

    def set_curve(context: ssl.SSLContext, name: str) -> None:
        if name == "X25519":
            raise ssl.SSLError("unknown group")
        original(context, name)

    monkeypatch.setattr(ssl.SSLContext, "set_ecdh_curve", set_curve)
    loaded = load(files_in(directory / "node1"), "node1")
    assert loaded.for_client(b"\x00\x1d\x00\x20") is loaded.for_clients


def test_the_host_names_of_the_certificate_are_exposed(tmp_path: Path) -> None:
    """The origin policy accepts them."""
    pki_directory.create(tmp_path / "s", {"node1": ["10.0.0.1", "Node1.lan", "*.svc.local"]})
    hosts = load(files_in(tmp_path / "s/node1"), "node1").hosts
    assert hosts == {"localhost", "node1.lan", "*.svc.local"}


def test_an_expired_certificate_is_reported_with_its_date_and_a_hint(tmp_path: Path) -> None:
    ca = CertificateAuthority.new()
    long_ago = datetime.now(UTC) - timedelta(days=1000)
    files = write_files(tmp_path / "old", ca, ca.for_node("node1", now=long_ago))
    text = load_error(files)
    assert text.startswith(f"{files.certificate}: expired on 20")
    assert "secure renew" in text


def test_an_expired_ca_is_reported(tmp_path: Path) -> None:
    ca = CertificateAuthority.new(datetime.now(UTC) - timedelta(days=4000))
    files = write_files(tmp_path / "old", ca, ca.for_node("node1"))
    assert load_error(files).startswith(f"{files.ca}: has expired; ")


def test_a_certificate_that_is_not_yet_valid_points_at_the_clock(tmp_path: Path) -> None:
    ca = CertificateAuthority.new()
    soon = datetime.now(UTC) + timedelta(days=10)
    files = write_files(tmp_path / "new", ca, ca.for_node("node1", now=soon))
    assert "clock" in load_error(files)


def test_a_certificate_of_another_ca_is_rejected(directory: Path, tmp_path: Path) -> None:
    files = files_in(directory / "node1")
    other = create_pki(tmp_path / "other", "node1") / "ca.crt"
    shutil.copy(other, files.ca)
    text = load_error(files)
    assert text.startswith(f"{files.certificate}: was not issued by the CA in {files.ca}")


def test_a_mismatched_key_is_reported_with_its_certificate(directory: Path) -> None:
    files = files_in(directory / "node1")
    shutil.copy(files_in(directory / "node2").key, files.key)
    assert load_error(files).startswith(f"{files.key}: is not the key of {files.certificate}")


def test_a_world_readable_key_is_rejected(directory: Path) -> None:
    """Group access is allowed, because Kubernetes uses it for non-root containers."""
    files = files_in(directory / "node1")
    files.key.chmod(0o640)
    load(files, "node1")
    files.key.chmod(0o644)
    assert load_error(files).endswith(f"chmod 600 {files.key}")


def test_missing_and_malformed_files_are_named(directory: Path) -> None:
    for name in ("certificate", "key", "ca"):
        files = files_in(directory / "node1")
        path: Path = getattr(files, name)
        content = path.read_bytes()
        path.write_text("hello")
        assert load_error(files).startswith(f"{path}: is not a PEM ")
        path.unlink()
        assert load_error(files) == f"{path}: cannot be read: no such file or directory"
        path.write_bytes(content)
        path.chmod(0o600)


def test_a_certificate_of_another_node_is_rejected(directory: Path) -> None:
    text = load_error(files_in(directory / "node2"))
    assert "is for node2, and this is node1" in text


def test_the_parent_directory_gets_a_hint_to_the_node_directory(directory: Path) -> None:
    assert load_error(files_in(directory)).endswith(f"this node's is {directory}/node1")


def test_a_user_certificate_is_rejected_for_a_node_of_the_same_name(directory: Path) -> None:
    assert "user-bob/client.crt: " in load_error(files_in(directory / "user-bob"), "bob")


def test_a_reload_that_lacks_a_descriptor_is_repeated(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise OSError("Too many open files")

    files = files_in(directory / "node1")
    credentials = Credentials(files, "node1")
    first = credentials.current
    files.ca.write_bytes(files.ca.read_bytes() + b"\n")
    with monkeypatch.context() as patch:
        patch.setattr("anchor.security.credentials.preload_chain", fail)
        credentials.reload_if_changed()
        credentials.reload_if_changed()
    assert credentials.current is first
    credentials.reload_if_changed()
    assert credentials.current is not first


def test_changed_files_are_loaded_once_they_are_stable(
    directory: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """No warning is logged while they are being copied."""
    caplog.set_level(logging.INFO, "anchor.security")
    files = files_in(directory / "node1")
    credentials = Credentials(files, "node1")
    first = credentials.current
    credentials.reload_if_changed()
    assert credentials.current is first
    other = CertificateAuthority.new()
    pair = other.for_node("node1")
    files.key.write_bytes(pair.key)
    credentials.reload_if_changed()
    assert credentials.current is first
    files.certificate.write_bytes(pair.certificate)
    files.ca.write_bytes(other.pair.certificate)
    credentials.reload_if_changed()
    assert credentials.current is first
    credentials.reload_if_changed()
    assert credentials.current is not first
    assert [record.levelname for record in caplog.records] == ["INFO"]


def test_an_invalid_new_file_warns_once_and_keeps_the_old_one(
    directory: Path, caplog: pytest.LogCaptureFixture
) -> None:
    files = files_in(directory / "node1")
    credentials = Credentials(files, "node1")
    first = credentials.current
    os.replace(files_in(directory / "node2").certificate, files.certificate)  # noqa: PTH105 - as cp does
    for _ in range(4):
        credentials.reload_if_changed()
    assert credentials.current is first
    (record,) = caplog.records
    assert "the old one stays" in record.getMessage()


def test_a_kubernetes_secret_is_loaded_and_reloaded(directory: Path, tmp_path: Path) -> None:
    """Its files are symlinks that all change at once."""
    mount = tmp_path / "mount"
    mount.mkdir()
    for name, node in (("..1", "node1"), ("..2", "any-node")):
        (mount / name).mkdir()
        for old, new in (("node.crt", "tls.crt"), ("node.key", "tls.key"), ("ca.crt", "ca.crt")):
            shutil.copy(directory / node / old, mount / name / new)
    (mount / "..data").symlink_to("..1")
    for name in ("tls.crt", "tls.key", "ca.crt"):
        (mount / name).symlink_to(f"..data/{name}")
    files = CredentialFiles(*(mount / name for name in ("tls.crt", "tls.key", "ca.crt")))
    credentials = Credentials(files, "node1")
    first = credentials.current
    (mount / "..new").symlink_to("..2")
    (mount / "..new").rename(mount / "..data")
    credentials.reload_if_changed()
    credentials.reload_if_changed()
    assert credentials.current is not first
    (mount / "..2/tls.key").chmod(0o644)
    assert load_error(files).endswith("give its volume defaultMode: 0440")


def test_an_intermediate_ca_is_trusted_without_its_root(tmp_path: Path) -> None:
    ca, _ = intermediate_ca()
    load(write_files(tmp_path / "of-company", ca, ca.for_node("node1")), "node1")


def test_non_ascii_comments_in_pem_files_are_ignored(directory: Path) -> None:
    files = files_in(directory / "node1")
    for path in (files.ca, files.certificate):
        path.write_bytes("# Főtanúsítvány\n".encode() + path.read_bytes())
    load(files, "node1")


def test_renewal_errors_name_the_damaged_certificate_or_the_encrypted_ca_key(
    directory: Path,
) -> None:
    certificate = directory / "node1" / NODE_FILES[0]
    intact = certificate.read_bytes()
    for damaged in (b"", intact[:200], (directory / CA_FILE).read_bytes()):
        certificate.write_bytes(damaged)
        with pytest.raises(pki_directory.PkiError, match=f"{certificate} cannot be renewed"):
            pki_directory.renew(directory)
    key = serialization.load_pem_private_key((directory / CA_KEY_FILE).read_bytes(), None)
    locked = key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.BestAvailableEncryption(b"secret"),
    )
    (directory / CA_KEY_FILE).write_bytes(locked)
    with pytest.raises(pki_directory.PkiError, match="cannot be used: Password"):
        pki_directory.renew(directory)


def damage(file: Path, intact: bytes, damaged: bytes) -> None:
    """Replace bytes in the DER encoding of the file's certificate."""
    der = ssl.PEM_cert_to_DER_cert(file.read_text())
    assert intact in der
    file.write_text(ssl.DER_cert_to_PEM_cert(der.replace(intact, damaged, 1)))


@pytest.mark.parametrize(
    ("name", "field"),
    [
        ("certificate", "not_valid_before_utc"),
        ("certificate", "not_valid_after_utc"),
        ("ca", "not_valid_after_utc"),
    ],
)
def test_a_damaged_date_is_an_error_that_names_the_file(directory, name, field):
    files = files_in(directory / "node1")
    file = getattr(files, name)
    certificate = x509.load_pem_x509_certificate(file.read_bytes())
    date = getattr(certificate, field).strftime("%y%m%d%H%M%SZ").encode()
    damage(file, date, date[:2] + b"99" + date[4:])  # this month does not exist
    with pytest.raises(BadCredentials, match=f"^{file}: has a malformed date"):
        validate(files, is_peer=False)
    assert str(file) in load_error(files)


def test_a_name_that_is_not_utf8_is_an_error_that_names_the_file(directory):
    files = files_in(directory / "node1")
    damage(files.certificate, b"localhost", b"local\xbcost")
    assert load_error(files).startswith(f"{files.certificate}: has a malformed name")


@pytest.mark.parametrize("name", ["certificate", "ca"])
def test_a_name_that_is_not_utf8_is_an_error_in_any_ca_of_a_bundle(directory, name):
    files = files_in(directory / "node1")
    other, file = Issued(directory, "other", names=["example.org"]).file, getattr(files, name)
    damage(other, b"example.org", b"exa\xbcple.org")
    file.write_text(file.read_text() + other.read_text())
    assert load_error(files).startswith(f"{file}: has a malformed name")


def test_renewal_does_not_blame_a_node_for_a_damaged_ca(directory):
    constraints = bytes.fromhex("30060101ff020100")
    damage(directory / CA_FILE, constraints, b"\x31" + constraints[1:])
    with pytest.raises(pki_directory.PkiError, match="cannot be used"):
        pki_directory.renew(directory)


def assert_nothing_is_signed(directory, message):
    before = {path: path.read_bytes() for path in directory.glob("*/*")}
    with pytest.raises(pki_directory.PkiError, match=message):
        pki_directory.add(directory, {"added": ()}, ["added"])
    with pytest.raises(pki_directory.PkiError, match=message):
        pki_directory.renew(directory)
    assert {path: path.read_bytes() for path in directory.glob("*/*")} == before


def test_a_ca_with_a_damaged_name_signs_nothing(directory):
    for _ in ("issuer", "subject"):
        damage(directory / CA_FILE, b"anchor CA", b"aochor CA")
        assert_nothing_is_signed(directory, "the CA certificate is damaged.*restore ca.crt")


@pytest.mark.costly
@pytest.mark.filterwarnings("ignore")  # cryptography warns about some malformed fields
def test_a_ca_with_any_damaged_byte_signs_nothing(directory):
    file = directory / CA_FILE
    intact = ssl.PEM_cert_to_DER_cert(file.read_text())
    for position in range(len(intact)):
        damaged = bytearray(intact)
        damaged[position] ^= 0x10
        file.write_text(ssl.DER_cert_to_PEM_cert(damaged))
        assert_nothing_is_signed(directory, "cannot be used")


def test_an_intermediate_ca_signs_until_its_name_is_damaged(directory):
    ca = Issued(directory, "intermediate", Issued(directory, "root"), is_ca=True)
    (directory / CA_FILE).write_bytes(
        x509.load_pem_x509_certificate(ca.file.read_bytes()).public_bytes(
            serialization.Encoding.PEM
        )
    )
    ca.file.with_suffix(".key").replace(directory / CA_KEY_FILE)
    assert pki_directory.renew(directory)
    damage(directory / CA_FILE, b"intermediate", b"intermediatf")
    assert_nothing_is_signed(directory, "the CA certificate is damaged")


@pytest.mark.parametrize("name", [CA_FILE, f"node1/{NODE_FILES[0]}"])
def test_renewal_rejects_a_certificate_of_an_unknown_version(directory, name):
    damage(directory / name, bytes.fromhex("a003020102"), bytes.fromhex("a003020103"))
    with pytest.raises(pki_directory.PkiError, match="not a valid X509 version"):
        pki_directory.renew(directory)


def test_renewal_uses_the_ca_of_the_key_even_behind_an_expired_one(tmp_path):
    directory = create_pki(tmp_path / "s", "node1")
    expired = CertificateAuthority.new(datetime(2001, 1, 1, tzinfo=UTC)).pair
    new = CertificateAuthority.new().pair
    (directory / "ca.crt").write_bytes(expired.certificate + new.certificate)
    (directory / "ca.key").write_bytes(new.key)
    pki_directory.renew(directory)
    (directory / "node1/ca.crt").write_bytes(new.certificate)
    assert Credentials(files_in(directory / "node1"), "node1").days_left > 800

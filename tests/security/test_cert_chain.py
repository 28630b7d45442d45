"""Preloading the chain of issuers that a node presents."""

from __future__ import annotations

import ssl
import sys
from pathlib import Path
from typing import Any

import pytest

from anchor.security.certificates import CertificateAuthority
from anchor.security.validation import preload_chain
from tests.support.plugins.tiers import UNSUPPORTED
from tests.support.security.pki import intermediate_ca

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason=f"{UNSUPPORTED}no memfd_create")


class RecordingContext(ssl.SSLContext):
    """Records the chain that it is given. Without ``reads_all``, it cannot read a memfd."""

    reads_all = True
    chain = b""

    def load_cert_chain(self, certfile: Any, keyfile: Any = None, password: Any = None) -> None:
        """Record the chain instead of loading it."""
        assert Path(keyfile).read_text().startswith("-----BEGIN PRIVATE KEY")
        assert password() == b""
        if not self.reads_all and Path(certfile).parent != Path(keyfile).parent:
            raise FileNotFoundError(certfile)
        self.chain = Path(certfile).read_bytes()


def preloaded_chain(
    directory: Path, own: bytes, trusted: bytes, *, reads_all: bool = True
) -> bytes:
    """Return the preloaded chain for the certificate in ``own``, or b"" if there is none."""
    certificate, key = directory / "node.crt", directory / "node.key"
    certificate.write_bytes(own)
    key.write_bytes(CertificateAuthority.new().pair.key)
    context = RecordingContext(ssl.PROTOCOL_TLS_SERVER)
    context.reads_all = reads_all
    context.load_verify_locations(cadata=trusted.decode())
    issuer = ((("commonName", "for us"),),)
    preload_chain(context, certificate, key, {"issuer": issuer})
    return context.chain


def test_each_certificate_is_followed_by_its_issuer(tmp_path: Path) -> None:
    """RFC 5246 §7.4.2, whatever the order and other content of the CA file."""
    ca, root = intermediate_ca()
    own, issuer = ca.for_node("node1").certificate, ca.pair.certificate
    trusted = CertificateAuthority.new().pair.certificate + root + issuer
    chain = preloaded_chain(tmp_path, own, trusted)
    assert chain.replace(b"\n\n", b"\n") == own + issuer + root
    assert preloaded_chain(tmp_path, own, issuer).replace(b"\n\n", b"\n") == own + issuer


def test_an_existing_chain_or_an_unknown_issuer_changes_nothing(tmp_path: Path) -> None:
    ca, root = intermediate_ca()
    own, issuer = ca.for_node("node1").certificate, ca.pair.certificate
    assert preloaded_chain(tmp_path, own + issuer, issuer + root) == b""
    assert preloaded_chain(tmp_path, own, CertificateAuthority.new().pair.certificate) == b""


def test_without_proc_the_certificate_is_loaded_alone(tmp_path: Path) -> None:
    ca, _ = intermediate_ca()
    own = ca.for_node("node1").certificate
    assert preloaded_chain(tmp_path, own, ca.pair.certificate, reads_all=False) == own

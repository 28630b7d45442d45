"""The TLS options of each port, and what subcommands and the dashboard derive from them."""

from __future__ import annotations

from pathlib import Path

import pytest

from anchor.settings import IdentityRules, TlsFiles
from tests.support.cli.parse import node, plan, usage_errors
from tests.support.security.ordinary import SERVER, Issued, port_flags


def test_a_port_overrides_the_shared_flags_which_override_the_directory():
    files = node("--id a --secure d --tls-ca ca --cert-file c --key-file k").credentials
    assert files.client_port == TlsFiles(Path("c"), Path("k"), Path("ca"))
    assert files.paths[:3] == (Path("d/node.crt"), Path("d/node.key"), Path("ca"))
    assert files.rules == IdentityRules()


def test_etcds_spelling_sets_the_rules():
    files = node(
        "--id a --secure d --client-cert-auth=true --peer-trusted-ca-file=p "
        "--peer-cert-allowed-cn=a,b --peer-cert-allowed-cn=c "
        "--peer-cert-allowed-hostname=A.example,*.b.example,FD00:0::1"
    ).credentials
    assert files.rules == IdentityRules(
        ("a", "b", "c"),
        ("a.example", "*.b.example", "fd00::1"),
        has_peer_ca=True,
        users_by_common_name=True,
    )


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("--secure d --cert-file c", "--cert-file and --key-file: must be set together"),
        ("--secure d --peer-key-file k", "--peer-cert-file and --peer-key-file: must be set"),
        ("--cert-file c --key-file k --trusted-ca-file t", "TLS applies to both ports"),
        ("--client-cert-auth", "requires --secure DIR"),
        ("--peer-cert-allowed-cn a", "requires --secure DIR"),
        ("--secure d --peer-cert-allowed-cn ,", "no name specified"),
        ("--secure d --peer-cert-allowed-hostname https://a", "remove https://"),
    ],
)
def test_incomplete_or_invalid_options_are_rejected(line, expected):
    (error,) = usage_errors(f"--id a {line}")
    assert expected in error


@pytest.mark.parametrize("is_same_ca", [True, False])
def test_local_clients_verify_the_server_certificate_by_its_advertised_name(tmp_path, is_same_ca):
    ca = Issued(tmp_path, "clients")
    issuer = (ca if is_same_ca else Issued(tmp_path, "public")).issue("issuing", is_ca=True)
    server = issuer.issue("a", SERVER, ["a.example"])
    flags = ["--secure=d", "--host=0.0.0.0", "--advertise=localhost", *port_flags("", server, ca)]
    flags.append("--http-advertise=127.0.0.2")
    config = tmp_path / "anchor.toml"
    config.write_text("".join('{} = "{}"\n'.format(*flag[2:].split("=")) for flag in flags))
    for line in (f"dashboard --config {config}", f"--id a --tui {' '.join(flags)}"):
        dashboard = plan(line)
        assert dashboard.endpoints == ("https://127.0.0.2:8001",)
        assert dict(dashboard.variables)["ANCHOR_CA"] == str((ca if is_same_ca else server).file)

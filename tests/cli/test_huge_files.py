"""A file of 512 MiB, given by mistake wherever a file is named, in as much address space."""

import subprocess

import pytest

from anchor.cli.options.options import DASHBOARD_OPTIONS, NODE_OPTIONS
from anchor.cli.parse.subcommands import ALL_SUBCOMMANDS, syntax_of
from anchor.client.encryption import encrypt
from tests.cli.commands.secrets.secret_keys import ann
from tests.support.cli.in_process import client, endpoint
from tests.support.cli.processes import COMMAND, environment
from tests.support.ports import free_ports
from tests.support.security.pki import create_pki

__all__ = ["ann", "client", "endpoint"]

SIZE_BYTES = 512 << 20
LARGE = "MiB; check that it is the right file"
NODE = "--id=node1 --host=127.0.0.1 --port={port} --http-port={http_port}"
CERT, KEY, CA = "{pki}/node.crt", "{pki}/node.key", "{pki}/ca.crt"
WITNESS = f"{NODE} --witness=https://{{endpoint}}/witness"
TLS = "get a --endpoints=https://{endpoint}"

IN_CI = {
    "decrypt --file huge": LARGE,
    "decrypt < huge": LARGE,
    "reencrypt --file huge --recipient={public}": LARGE,
    "get a --config huge": LARGE,
    f"{TLS} --token-file huge": LARGE,
    f"{TLS} --ca huge": LARGE,
    "sync app/ --once --to=out --template huge": LARGE,
    "sync app/ --once --format=json --to huge": "correct the path, or remove the file",
    "exec app/ --cache huge -- true": LARGE,
    f"{NODE} --tls-cert={CERT} --tls-key={KEY} --tls-ca huge": LARGE,
    "import huge": "is not text",
}
OTHERS = {
    "--config huge": LARGE,
    "install --config huge": LARGE,
    f"{NODE} --tls-cert huge --tls-key={KEY} --tls-ca={CA}": LARGE,
    f"{NODE} --tls-cert={CERT} --tls-key huge --tls-ca={CA}": LARGE,
    f"{NODE} --secure={{pki}} --cert-file huge --key-file={KEY}": LARGE,
    f"{NODE} --secure={{pki}} --cert-file={CERT} --key-file huge": LARGE,
    f"{NODE} --secure={{pki}} --trusted-ca-file huge": LARGE,
    f"{NODE} --secure={{pki}} --peer-cert-file huge --peer-key-file={KEY}": LARGE,
    f"{NODE} --secure={{pki}} --peer-cert-file={CERT} --peer-key-file huge": LARGE,
    f"{NODE} --secure={{pki}} --peer-trusted-ca-file huge": LARGE,
    f"{WITNESS} --witness-ca huge": LARGE,
    f"{WITNESS} --witness-token-file huge": LARGE,
    f"{WITNESS} --witness-cert huge --witness-key={KEY}": LARGE,
    f"{WITNESS} --witness-cert={CERT} --witness-key huge": LARGE,
    f"{TLS} --cert huge --key={KEY}": LARGE,
    f"{TLS} --cert={CERT} --key huge": LARGE,
    "get secret --identity huge": LARGE,
    "encrypt --recipients-file huge": LARGE,
    "encrypt --recipient={public} < huge": "exceeds the maximum size",
    "put a < huge": "exceeds the maximum size",
    "txn huge": "exceeds the maximum size",
    "import - < huge": "is not text",
    "import huge --typed --flatten": "exceeds",
    "import huge --format=yaml": "exceeds",
    "import huge --format=env": "longer than",
    "import huge --format=jsonl": "longer than",
    "issuer add https://{endpoint} --audience=a --keys huge": LARGE,
    "issuer add https://{endpoint} --audience=a --issuer-ca huge": LARGE,
    "snapshot info huge": "not a",
    "snapshot restore huge --id=node1 --dir=restored": "not a",
    "log --archive huge": "directory",
    "keygen huge": "exists",
}
ONLY_WRITTEN = {"--bundle", "export"}


def test_the_tables_have_every_option_and_operand_that_names_a_file():
    options = [*NODE_OPTIONS, *DASHBOARD_OPTIONS]
    options += [option for name in ALL_SUBCOMMANDS for option in syntax_of(name).options]
    names = {option.flag for option in options if "FILE" in option.metavar}
    names |= {name for name, entry in ALL_SUBCOMMANDS.items() if "FILE" in entry.synopsis}
    lines = IN_CI | OTHERS
    untested = {name for name in names if not any(f"{name} huge" in line for line in lines)}
    assert untested == ONLY_WRITTEN


@pytest.mark.system
@pytest.mark.parametrize(
    "line", [*IN_CI, *(pytest.param(line, marks=pytest.mark.extended) for line in OTHERS)]
)
def test_a_huge_file_gets_a_clear_error(line, tmp_path, client, endpoint, ann):
    with (tmp_path / "huge").open("wb") as file:
        file.truncate(SIZE_BYTES)
    (tmp_path / "huge").chmod(0o600)
    client.put("app/a", "1")
    client.put("secret", encrypt(b"1", [ann.public]))
    port, http_port = free_ports(2)
    pki = create_pki(tmp_path / "pki", "node1") / "node1"
    words = line.format(
        pki=pki, endpoint=endpoint, public=ann.public, port=port, http_port=http_port
    )
    done = subprocess.run(
        ["sh", "-c", f'ulimit -v {SIZE_BYTES >> 10}; exec "$@" {words}', "sh", *COMMAND],
        cwd=tmp_path, env=environment(ANCHOR_ENDPOINTS=endpoint), stdin=subprocess.DEVNULL,
        capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert (IN_CI | OTHERS)[line] in done.stderr
    assert "Traceback" not in done.stderr
    assert done.returncode > 0 or "--cache" in line  # A command also starts without its cache.
    assert (tmp_path / "huge").stat().st_size == SIZE_BYTES

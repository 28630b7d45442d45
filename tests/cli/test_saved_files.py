"""Each kind of file that a user gives, as editors and shells on other systems save it."""

import io
import os
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock, patch

import pytest

from anchor.agent.delivery.source import Input
from anchor.agent.delivery.target import DeliveryError
from anchor.agent.delivery.templates.template import Template
from anchor.cli.commands.access import issuers
from anchor.cli.commands.installation import directories, install, uninstall
from anchor.cli.commands.read_write import txn
from anchor.cli.importer.readers import read_source
from anchor.cli.options import value_types
from anchor.cli.options.loader import load_table
from anchor.cli.serve import aws_file, service_user, settings_file, systemd
from anchor.cli.terminal.errors import StartError
from anchor.client import errors
from anchor.client.config.fallback import CacheFile
from anchor.client.encryption import read_identities
from anchor.client.http.credentials import Credentials
from anchor.client.http.token_file import TokenFile
from anchor.conventions.text import ENCRYPTED_PREFIX
from anchor.formats.ciphertext import find_values, replace_values
from anchor.security import validation
from anchor.security.admin_hash import read_admin_hash
from anchor.security.expiry import cas_in
from anchor.security.s3_config import S3Config
from anchor.settings import LOCK_FILE, Settings
from tests.cli.commands.secrets.secret_keys import person
from tests.support.security.pki import create_pki, files_in

FORMS = {
    "CRLF": lambda text: text.replace("\n", "\r\n").encode(),
    "BOM": lambda text: text.encode("utf-8-sig"),
    "UTF-16": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "UTF-16BE": lambda text: f"\ufeff{text}".encode("utf-16-be"),
    "Latin-1 comment": lambda text: f"# für später\n{text}".encode("latin-1"),
}
WORD = ENCRYPTED_PREFIX.decode()
AWS = {"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b"}


@pytest.fixture(scope="module")
def own(tmp_path_factory):
    """A node's files, and the texts that the table refers to."""
    root = tmp_path_factory.mktemp("own")
    files, other = (files_in(create_pki(root / name, "node1") / "node1") for name in "ab")
    ann = person(root / "ann")
    texts = {
        "bundle": files.ca.read_text() + other.ca.read_text(),
        "certificate": files.certificate.read_text(),
        "key": files.key.read_text(),
        "public": ann.public,
        "identity": (root / "ann").read_text(),
    }
    return SimpleNamespace(files=files, texts=texts)


def rendered(path):
    return Template(path, Mock()).render(Input(1, {b"": {b"a": b"1"}})).splitlines()


def included(path):
    path.with_name("main").write_text("a{% include 'file' %}")
    return rendered(path.with_name("main"))


def sent_transaction(path):
    client = Mock(**{"txn_json.return_value": {}})
    with patch.object(txn, "check_plain_writes"):
        txn.transact(client, SimpleNamespace(operands=[str(path)], options={}))
    return client.txn_json.call_args.args[0].strip()


def imported(path):
    return b"".join(read_source(io.BytesIO(path.read_bytes()), 4096, ".env").chunks).strip()


def validated(own, **changes):
    valid = validation.validate(replace(own.files, **changes), is_peer=True)
    return valid.fields, [ca.subject for ca in cas_in(valid.files.ca, valid.ca_pem)]


def client_cas(own, **changes):
    files = {"ca": own.files.ca, "cert": own.files.certificate, "key": own.files.key} | changes
    return Credentials({name: str(path) for name, path in files.items()}).context().get_ca_certs()


def s3_cas(path):
    return S3Config.from_environment({**AWS, "AWS_CA_BUNDLE": str(path)}).ca_bundle


# The text of a file, and a function that reads it.
WITH_COMMENTS = {
    "--config": ('dir = "/a"\n', lambda path, _: load_table(path, "", [])),
    "anchor.toml": ('dir = "/a"\n', lambda path, _: settings_file.read(path)),
    "aws.env": ("AWS_A=1\n", lambda path, _: aws_file.variables_in(systemd.read_optional(path))),
    "recipients": ("$public\n", lambda path, _: value_types.recipients_file(str(path))),
    "identity": ("$identity", lambda path, _: [text for text, _ in read_identities(path)]),
    "node's CAs": ("$bundle", lambda path, own: validated(own, ca=path)),
    "issuer's CAs": ("$bundle", lambda path, _: issuers._ca_file(str(path)).split()),
    "CAs of S3": ("$bundle", lambda path, _: s3_cas(path).partition(b"-----")[2].split()),
    "secrets": (f"a={WORD}\n", lambda path, _: [v.value for v in find_values(path.read_bytes())]),
    "import": ("a=1\n", lambda path, _: imported(path)),
}
READ_BY_OPENSSL = {
    "node's certificate": ("$certificate", lambda path, own: validated(own, certificate=path)),
    "node's key": ("$key", lambda path, own: validated(own, key=path)),
    "client's CAs": ("$bundle", lambda path, own: client_cas(own, ca=path)),
    "client's certificate": ("$certificate", lambda path, own: client_cas(own, cert=path)),
    "client's key": ("$key", lambda path, own: client_cas(own, key=path)),
}
WITHOUT_COMMENTS = {
    "token": ("secret\n", lambda path, _: TokenFile(str(path)).current().text),
    "token's hash": ("ab" * 32 + "\n", lambda path, _: read_admin_hash(path)),
    "template": ("é\n{{ keys.a }}\n", lambda path, _: rendered(path)),
    "included template": ("é\n{{ keys.a }}\n", lambda path, _: included(path)),
    "transaction": ('{"then": []}\n', lambda path, _: sent_transaction(path)),
    "cache": (
        '{"prefixes": [], "keys": {"a": "é"}}\n',
        lambda path, _: CacheFile(path, [], "keys").read(),
    ),
}
KINDS = WITH_COMMENTS | READ_BY_OPENSSL | WITHOUT_COMMENTS
CASES = [(k, f) for k in KINDS for f in FORMS if not (k in WITHOUT_COMMENTS and "comment" in f)]


@pytest.fixture
def file(tmp_path):
    (tmp_path / "file").touch(0o600)
    return tmp_path / "file"


@pytest.mark.parametrize(("kind", "form"), CASES)
def test_a_file_means_the_same_however_it_was_saved(kind, form, own, file):
    text, read = KINDS[kind]
    for name, content in own.texts.items():
        text = text.replace(f"${name}", content)
    file.write_bytes(text.encode())
    expected = read(file, own)
    assert expected
    file.write_bytes(FORMS[form](text))
    if kind in READ_BY_OPENSSL and "UTF-16" in form:
        refusals = validation.BadCredentials, errors.BadCredentials
        with pytest.raises(refusals, match=f"{file}: .* not in UTF-8"):
            read(file, own)
    else:
        assert read(file, own) == expected


def test_each_part_of_a_bundle_may_have_a_byte_order_mark(own, file):
    file.write_bytes(own.texts["bundle"].replace("-----BEGIN", "\ufeff-----BEGIN").encode())
    valid = validation.validate(replace(own.files, ca=file), is_peer=True)
    assert valid.ca_pem == own.texts["bundle"]
    assert len(client_cas(own, ca=file)) == 2


def test_a_client_reads_its_ca_from_a_pipe(own):
    read_end, write_end = os.pipe()
    os.write(write_end, own.texts["bundle"].encode())
    os.close(write_end)
    with os.fdopen(read_end):
        credentials = Credentials({"ca": f"/dev/fd/{read_end}"}, own.files.ca.parent)
        assert len(credentials.context().get_ca_certs()) == 2


@pytest.mark.parametrize("read", [rendered, included])
def test_a_template_in_another_encoding_is_refused_with_its_line(read, file):
    file.write_bytes(b"a\n\xfc")
    with pytest.raises(DeliveryError, match=f"{file}: line 2 is not valid UTF-8; save"):
        read(file)


@pytest.mark.parametrize("form", FORMS.values(), ids=FORMS)
def test_replacing_a_secret_keeps_the_other_bytes(form):
    assert replace_values(form(f"a={WORD} é\n"), lambda _: b"new") == form("a=new é\n")


@pytest.mark.parametrize("encodings", [("utf-8", "utf-16-le"), ("utf-16", "utf-8")])
def test_a_secret_that_was_appended_in_another_encoding_is_not_overlooked(encodings):
    with pytest.raises(ValueError, match="mixes UTF-8 and UTF-16"):
        find_values(b"".join(f"ab={WORD}\n".encode(each) for each in encodings))


@pytest.fixture
def installed(file, tmp_path, monkeypatch):
    """The settings file of a service, on a host without systemd."""
    for module in (directories, install, uninstall, service_user):
        monkeypatch.setattr(module, "SETTINGS_FILE", file)
    unit = "User=root\nGroup=\nSupplementaryGroups=\nSubState=dead"
    for module in (uninstall, service_user):
        monkeypatch.setattr(module, "systemd", Mock(**{"run.return_value": unit}))
    monkeypatch.setattr(uninstall, "_remove_service", Mock(side_effect=AssertionError))
    monkeypatch.setattr(service_user, "UNIT", tmp_path)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    return file


@pytest.mark.parametrize("form", FORMS.values(), ids=FORMS)
def test_install_keeps_the_other_bytes_of_the_settings(form, installed, monkeypatch):
    monkeypatch.setattr(install.systemd, "interpreter", list)  # wherever this Python lies
    installed.write_bytes(form("port = 1\nid = 'a'  # kept\n"))
    plan = install.RunInstall(
        Settings("a", 1, installed.parent), installed, {"port": 2, "learner": True}, None, True
    )
    files = Mock()
    assert "  port = 2, was 1" in list(install._write_files(plan, installed, files))
    written = dict(call.args[:2] for call in files.write.call_args_list)
    assert written[installed] == form("port = 2\nid = 'a'  # kept\nlearner = true\n")


@pytest.mark.parametrize("form", FORMS.values(), ids=FORMS)
def test_install_refuses_an_empty_directory_if_the_service_has_data(form, installed, tmp_path):
    (tmp_path / LOCK_FILE).touch()
    installed.write_bytes(form(f'dir = "{tmp_path}"\n'))
    with pytest.raises(StartError, match="but the service has data in"):
        directories.check_data_directory(tmp_path / "typo")


@pytest.mark.parametrize("content", [b"dir = /srv\n", "id = 'a'".encode("utf-16")[:-1]])
@pytest.mark.parametrize(
    "use",
    [
        directories.check_data_directory,
        lambda _: uninstall.run(uninstall.RunUninstall()),
        lambda directory: service_user.for_data(directory).__enter__(),
    ],
    ids=["install", "uninstall", "restore"],
)
def test_unreadable_settings_are_not_taken_for_absent_ones(use, content, installed, tmp_path):
    installed.write_bytes(content)
    with pytest.raises(StartError, match=f"{installed}: .*line 1"):
        use(tmp_path / "typo")


def test_backups_in_s3_can_be_read_while_the_settings_are_broken(installed):
    installed.write_text("dir = /srv\n")
    service_user.systemd.read_optional.return_value = "AWS_REGION=here\n"
    with (
        patch.dict(os.environ, clear=True),
        patch.object(service_user, "AWS_FILE", installed),
        service_user.for_backups("s3://bucket/backups"),
    ):
        assert os.environ["AWS_REGION"] == "here"


@pytest.mark.parametrize(
    ("text", "warns"),
    [
        ("# keys\nexport AWS_ACCESS_KEY_ID=secret\n", True),
        ("[default]\naws_access_key_id = secret\n", True),
        ("# export these\nAWS_ACCESS_KEY_ID=secret\n", False),
    ],
)
def test_a_line_of_aws_env_that_has_no_effect_is_named(text, warns, file, capsys):
    file.write_text(text)
    aws_file.warn_of_ignored_line(file)
    printed = capsys.readouterr().err
    assert (f"{file}: line 2 has no effect" in printed) == warns
    assert "secret" not in printed

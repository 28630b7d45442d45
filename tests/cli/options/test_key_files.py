"""The files of public and private keys that users of age and SSH already have."""

import subprocess
from base64 import b64decode, b64encode

import pytest

from anchor.cli.options import value_types
from anchor.client import DecryptionError
from anchor.client.encryption import decrypt, digest_key, encrypt, new_key_pair
from anchor.conventions.text import ENCRYPTION_MARKER
from tests.support.backup.location_keys import age_program
from tests.support.programs import openssh

SSH_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAICy++VfY57kCPvGgBz6JkmTZ725EUNWV6BYsrt3U20CK"
PRIVATE, PUBLIC = new_key_pair()


@pytest.fixture
def file(tmp_path):
    return tmp_path / "key"


def generate_ssh_key(file, flags, passphrase=""):
    program = openssh.unpack() / "usr" / "bin" / "ssh-keygen"
    subprocess.check_call([program, "-q", "-f", file, "-N", passphrase, *flags.split()])
    return file.with_suffix(".pub")


def test_recipients_may_have_labels(file):
    other = new_key_pair()[1]
    file.write_text(f"# team\r\n\n{PUBLIC}  # Ann, CI\n{SSH_KEY} Bob, laptop\n{PUBLIC},{other}")
    assert value_types.recipients_file(str(file)) == (PUBLIC, SSH_KEY, other)
    assert value_types.recipients(f"{SSH_KEY} laptop,{PUBLIC}") == (SSH_KEY, PUBLIC)


@pytest.mark.parametrize(
    ("line", "error"),
    [
        (PUBLIC[:-1], "line 3: expected a public key"),
        (SSH_KEY[:-4], "line 3: the key is damaged or unsupported"),
        ("ecdsa-sha2-nistp256 AAAA", "line 3: .* Ed25519 or RSA"),
        (PRIVATE, "line 3: this is a private key"),
        ("-----BEGIN OPENSSH PRIVATE KEY-----", "line 3: this is a private key"),
        ("", "no public key"),
        (f"# ann{PUBLIC}", "line 3: a key has joined other text"),
        (f"{PUBLIC} # bob@laptop{SSH_KEY}", "line 3: a key has joined other text"),
    ],
    ids=["short", "short-ssh", "ecdsa", "private", "private-ssh", "none", "joined", "joined-ssh"],
)
def test_an_invalid_recipient_is_never_skipped(file, line, error):
    file.write_text(f"# team\n\n{line}\n")
    with pytest.raises(ValueError, match=error):
        value_types.recipients_file(str(file))


def test_a_comment_may_mention_a_key(file):
    file.write_text(f"#{SSH_KEY}\n{PUBLIC} # replaces {new_key_pair()[1]}\n")
    assert value_types.recipients_file(str(file)) == (PUBLIC,)


def test_a_joined_key_is_no_error_once_it_has_its_own_line_too(file):
    file.write_text(f"# ann{PUBLIC}\n{PUBLIC} # 旧密钥{new_key_pair()[1]}\n")
    assert value_types.recipients_file(str(file)) == (PUBLIC,)


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be"])
def test_key_files_may_be_in_utf_16(file, encoding):
    file.write_text(PUBLIC, encoding=encoding)
    assert value_types.recipients_file(str(file)) == (PUBLIC,)
    file.write_text(PRIVATE, encoding=encoding)
    assert decrypt("k", encrypt(b"pw", [PUBLIC]), file) == b"pw"


def test_backups_take_no_ssh_key():
    with pytest.raises(ValueError, match="from age-keygen"):
        value_types.age_recipients(SSH_KEY)


def test_identities_of_other_kinds_are_skipped(file):
    file.write_text(f"AGE-PLUGIN-YUBIKEY-1QQQ\nAGE-SECRET-KEY-PQ-1QQQ\n{PRIVATE} # Ann\n")
    assert decrypt("k", encrypt(b"v", [PUBLIC]), file) == b"v"
    file.write_text(f"AGE-PLUGIN-YUBIKEY-1QQQ\n{PRIVATE[:-1]}\n")
    with pytest.raises(DecryptionError, match="line 2: the private key is damaged"):
        decrypt("k", encrypt(b"v", [PUBLIC]), file)


def test_the_digest_key_is_that_of_earlier_releases(file):
    first, second = sorted([PRIVATE, new_key_pair()[0]])
    file.write_text(f"# created today\n{second}\n{first.lower()}\n{second}\n")
    assert digest_key(file) == f"anchor digest {first} {second} {second}".encode()


@pytest.mark.system
@pytest.mark.parametrize("flags", ["-t ed25519", "-t rsa -b 2048", "-t rsa -b 2048 -m PEM"])
def test_ssh_keys_work_as_in_the_real_age(file, flags):
    public = generate_ssh_key(file, flags)
    stored = encrypt(b"ours", value_types.recipients_file(str(public)))
    ours = b64decode(stored.removeprefix(ENCRYPTION_MARKER))
    assert subprocess.check_output([age_program(), "-d", "-i", file], input=ours) == b"ours"
    theirs = subprocess.check_output([age_program(), "-R", public], input=b"theirs")
    digest = digest_key(file)
    assert file.read_bytes().splitlines()[3] in digest
    file.write_bytes(file.read_bytes().strip().replace(b"\n", b"\r\n"))  # as from a CI variable
    assert decrypt("k", ENCRYPTION_MARKER + b64encode(theirs), file) == b"theirs"
    assert digest_key(file) == digest
    with pytest.raises(DecryptionError, match="not the private key itself"):
        decrypt("k", stored, file.read_text())


@pytest.mark.system
@pytest.mark.parametrize(
    ("flags", "passphrase", "error"),
    [
        ("-t ed25519", "passphrase", "has a passphrase"),
        ("-t rsa -b 2048 -m PEM", "passphrase", "has a passphrase"),
        ("-t ecdsa", "", "Ed25519 or RSA"),
    ],
)
def test_an_unusable_ssh_key_is_explained_or_skipped(file, flags, passphrase, error):
    generate_ssh_key(file, flags, passphrase)
    with pytest.raises(DecryptionError, match=error):
        decrypt("k", encrypt(b"v", [PUBLIC]), file)
    file.write_text(file.read_text() + PRIVATE)
    assert decrypt("k", encrypt(b"v", [PUBLIC]), file) == b"v"

"""The options for backup locations and encryption."""

from __future__ import annotations

from pathlib import Path

import pyrage
import pytest

from anchor.cli.parse.parser import parse_command_line

IDENTITY = pyrage.x25519.Identity.generate()
KEYS = str(IDENTITY.to_public()), str(pyrage.x25519.Identity.generate().to_public())
TYPO = KEYS[0][:-1] + ("q" if KEYS[0][-1] != "q" else "p")


def parse(*flags, **environ):
    return parse_command_line(["--id=node1", *flags], environ, "anchor")


def test_flags_variables_and_toml_agree(tmp_path):
    (tmp_path / "a.toml").write_text(
        f'backup-to = "s3://b/a/"\nbackup-continuous = true\nbackup-recipient = {list(KEYS)}\n'
    )
    for plan in (
        parse(
            "--backup-to",
            "s3://b/a",
            "--backup-continuous",
            *(f"--backup-recipient={k}" for k in KEYS),
        ),
        parse(
            ANCHOR_BACKUP_TO="S3://b/a",
            ANCHOR_BACKUP_CONTINUOUS="1",
            ANCHOR_BACKUP_RECIPIENT=",".join(KEYS),
        ),
        parse(f"--config={tmp_path}/a.toml"),
    ):
        settings = plan.settings
        assert (settings.backup_to, settings.backup_continuous) == ("s3://b/a", True)
        assert settings.backup_recipients == KEYS
    assert parse("--backup-to=s3").settings.backup_to == Path("s3")
    assert not parse("--backup-continuous=no").settings.backup_continuous


@pytest.mark.parametrize(
    ("flag", "message"),
    [
        ("--backup-continuous", "requires --backup-to"),
        (f"--backup-recipient={KEYS[0]}", "requires --backup-to"),
        (f"--backup-recipient={TYPO}", "has a typo"),
        (f"--backup-recipient={IDENTITY}", "this is a private key"),
        ("--backup-recipient=", "expected a public key"),
        ("--backup-to=https://localhost/b", "goes in AWS_ENDPOINT_URL"),
        ("--backup-to=s3://", "expected s3://BUCKET/PREFIX"),
        ("--backup-to=s3://id:hidden/key@b/a", "the credentials go in"),
        ("--backup-to=s3://b/a/../c", "the prefix must be"),
    ],
    ids=range(9),
)
def test_invalid_value_is_explained_without_secrets(flag, message):
    text = repr(parse(flag))
    assert message in text
    assert "hidden" not in text
    assert str(IDENTITY)[16:30] not in text

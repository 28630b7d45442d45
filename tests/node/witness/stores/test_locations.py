"""The syntax of locations, and the flags for credentials."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from anchor.cli.parse.parser import parse_command_line
from anchor.cli.serve import preflight
from anchor.security.witness_location import WitnessCredentials, parse_location


def parse(*flags):
    return parse_command_line(["--id=a", *flags], {}, "anchor")


@pytest.mark.parametrize(
    ("text", "normal"),
    [
        ("/mnt/nas/anchor-witness", None),
        ("s3://bucket/anchor-witness", None),
        ("https://hq:8001/witness/shop-17", None),
        ("//mnt/./nas//a b/", "/mnt/nas/a b"),
        ("S3://bucket/a/b/", "s3://bucket/a/b"),
        ("HTTPS://HQ,hq:443,[::1]/a b", "https://hq:443,[::1]:443/a%20b"),
        ("http://hq/%ff%2f%3f", "http://hq:80/%FF/%3F"),
    ],
)
def test_a_location_has_one_normal_form(text, normal):
    normal = normal or text
    assert parse_location(text) == parse_location(normal) == normal


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "absolute directory"),
        ("nas/witness", "absolute directory"),
        ("nfs://nas/witness", "absolute directory"),
        ("/mnt/a\nb", "control character"),
        ("/" + "x" * 900, "longer than"),
        ("s3://bucket", "s3://BUCKET/KEY"),
        ("s3://bucket/../key", "s3://BUCKET/KEY"),
        ("s3://host:9000/bucket/key", "AWS_ENDPOINT_URL"),
        ("s3://id:secret@bucket/key", "no credentials"),
        ("s3://id:secret/more@bucket/key", "no credentials"),
        ("https://shop:secret@hq:8001/key", "no credentials"),
        ("https://hq:8001/key?token=secret", "no credentials"),
        ("https://hq:8001", "expected a key"),
        ("https://hq:8001/witness/", "expected a key"),
        ("https://hq:8001/%2e%2e/users", "expected a key"),
        ("https://hq:secret/key", "HOST:PORT"),
        ("https://hq:8001,/key", "HOST:PORT"),
        (f"https://{','.join('abcdefghij')}/key", "more than 9 hosts"),
    ],
)
def test_an_invalid_location_is_explained_without_its_secrets(text, reason):
    with pytest.raises(ValueError, match=reason) as error:
        parse_location(text)
    assert "secret" not in str(error.value)


def test_the_flags_name_the_files_and_the_hosts_that_may_receive_them():
    names = "ca", "cert", "key", "token-file"
    plan = parse(*(f"--witness-{name}={name}" for name in names), "--witness-hosts=New:1")
    settings = replace(plan.settings, witness="https://hq:8001,hq2:8001/key")
    origins = "https://hq:8001", "https://hq2:8001", "https://new:1"
    paths = (str(Path.cwd() / name) for name in names)
    assert WitnessCredentials.from_settings(settings) == WitnessCredentials(*paths, origins)


@pytest.mark.parametrize(
    ("flag", "reason"),
    [
        ("--witness-key=k", "requires --witness-cert"),
        ("--witness-cert=c", "or --witness-hosts"),
        ("--witness-token-file=t", "or --witness-hosts"),
    ],
)
def test_credentials_that_would_never_be_sent_are_an_error(flag, reason):
    assert reason in "\n".join(parse(flag).lines)


def test_a_node_does_not_start_without_its_credentials(tmp_path):
    settings = parse(f"--witness-ca={tmp_path}/absent").settings
    with pytest.raises(preflight.StartError, match=r"--witness-ca .*: cannot read the file"):
        preflight.check_witness_files(settings)
    with pytest.raises(preflight.StartError, match="--witness s3://b/w: no credentials for S3"):
        preflight.check_s3_variables(replace(settings, witness="s3://b/w"), {})

"""Failures of S3 are errors, and never look like a missing record."""

from __future__ import annotations

import threading

import pytest

from anchor.backup.locations import s3_bucket
from anchor.node.witness.stores.interface import WitnessError
from tests.node.witness.stores.support import backend
from tests.support.programs.seaweedfs import READER, WRITER, use_environment


def assert_every_call_fails(record, reason):
    calls = (
        record.read,
        record.delete,
        lambda: record.create(b"0"),
        lambda: record.swap('"1"', b"1"),
    )
    for call in calls:
        with pytest.raises(WitnessError, match=reason) as error:
            call()
        assert not any(secret in str(error.value) for secret in WRITER.values())


@pytest.mark.system
@pytest.mark.parametrize(
    ("variables", "reason"),
    [
        ({}, "the bucket does not exist"),
        ({"AWS_ACCESS_KEY_ID": "other"}, "the access key is unknown"),
        ({"AWS_SECRET_ACCESS_KEY": "other"}, "the secret key is wrong"),
    ],
)
def test_a_missing_bucket_or_wrong_keys(s3_location, monkeypatch, variables, reason):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert_every_call_fails(backend(s3_location if variables else "s3://absent/witness"), reason)


@pytest.mark.system
def test_a_read_only_user_cannot_write(s3, monkeypatch):
    assert backend(s3.address).create(b"0")
    use_environment(monkeypatch, s3.server.environment | READER)
    record = backend(s3.address)
    stored = record.read()
    with pytest.raises(WitnessError, match="access is denied"):
        record.swap(stored.tag, b"1")


@pytest.mark.parametrize(
    ("status", "reason"), [(404, "not from an S3 server"), (403, "access is denied")]
)
def test_a_proxy_that_rejects_the_request(serve, monkeypatch, status, reason):
    server = serve(lambda _: (status, {}, b"<html>No route</html>"))
    use_environment(monkeypatch, {"AWS_ENDPOINT_URL": server.origin, **WRITER})
    assert_every_call_fails(backend("s3://bucket/witness"), reason)


def test_a_silent_server_times_out(serve, monkeypatch):
    is_over = threading.Event()
    server = serve(lambda _: is_over.wait() and (500, {}, b""))
    use_environment(monkeypatch, {"AWS_ENDPOINT_URL": server.origin, **WRITER})
    try:
        with pytest.raises(WitnessError, match="does not respond"):
            backend("s3://bucket/witness", seconds=0.05).read()
    finally:
        is_over.set()


def test_without_credentials_no_request_is_sent(serve, monkeypatch):
    server = serve(lambda _: (404, {}, b""))
    endpoints = {"AWS_ENDPOINT_URL": server.origin, "AWS_METADATA_ENDPOINT": server.origin}
    use_environment(monkeypatch, endpoints)
    with pytest.raises(WitnessError, match="no credentials for S3; set AWS_ACCESS_KEY_ID"):
        backend("s3://bucket/witness").read()
    assert server.requests == []


@pytest.mark.parametrize(
    "quirk", ["bare etags", "object lock", "conflicts", "rate limit", "404 for deletions"]
)
def test_a_server_with_a_quirk_enforces_conditions_all_the_same(mock_s3, monkeypatch, quirk):
    monkeypatch.setattr(s3_bucket, "CONFLICT_PAUSES_SECONDS", (0.001,) * 4)
    mock_s3.quirks = {quirk}
    record = backend("s3://bucket/witness")
    assert (record.create(b"0"), record.create(b"other")) == (True, False)
    for data in (b"1", b"2"):
        tag = record.read().tag
        assert (record.swap(tag, data), record.swap(tag, b"late")) == (True, False)
    assert record.read().data == b"2"
    for _ in range(2):
        record.delete()
    assert record.read() is None


def test_a_creation_whose_response_was_lost_counts(mock_s3):
    mock_s3.quirks = {"loses responses"}
    assert backend("s3://bucket/witness").create(b"0")

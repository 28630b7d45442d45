"""S3's settings, TLS and failures. Every endpoint is explicit and on loopback."""

from __future__ import annotations

import os
import socket
import ssl
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from anchor.backup.locations import LocationError, Problem, open_location, s3_errors
from anchor.backup.scheduled.listing import list_objects
from anchor.security.certificates import CertificateAuthority
from anchor.security.s3_config import S3Config
from tests.support.programs.http_server import serving
from tests.support.programs.seaweedfs import READER, WRITER, use_environment


def failure(address, operation="create"):
    """Return the error of an operation, which must be one line without any key."""
    operations = {
        "create": lambda location: location.create("a", [b"x"]),
        "read": lambda location: list(location.read("a")),
        "list": lambda location: list(location.list()),
        "delete": lambda location: location.delete("a"),
    }
    with pytest.raises(LocationError) as caught:
        operations[operation](open_location(address))
    assert not any(word in str(caught.value) for word in ("\n", "-key-id", "-secret"))
    return caught.value.problem, caught.value.reason


def use_port(monkeypatch, port):
    use_environment(monkeypatch, {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{port}", **WRITER})


@pytest.fixture
def responses(monkeypatch):
    """A list of the statuses and error codes with which a server responds. The last one repeats."""
    planned = []

    class Handler(BaseHTTPRequestHandler):
        def respond(self):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            status, code = planned.pop(0) if len(planned) > 1 else planned[0]
            body = f"<Error><Code>{code}</Code>\n{self.headers['Authorization']}</Error>".encode()
            self.send_response(status)
            self.send_header("ETag", '"1"')
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(b"" if self.command == "HEAD" else body)

        do_GET = do_PUT = do_HEAD = respond  # noqa: N815 - the base class's names

        def log_message(self, *_arguments):
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        use_port(monkeypatch, server.server_port)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield planned
        server.shutdown()


@pytest.mark.parametrize(
    ("status", "code", "problem", "reason"),
    [
        (507, "XMinioStorageFull", Problem.FULL, "the storage is full"),
        (403, "QuotaExceeded", Problem.FULL, "the storage is full"),
        (400, "ExpiredToken", Problem.DENIED, "have expired"),
        (301, "PermanentRedirect", Problem.DENIED, "set AWS_REGION"),
        (403, "SecondLevelDomainForbidden", Problem.DENIED, "AWS_VIRTUAL_HOSTED_STYLE_REQUEST"),
        (403, "AccountProblem", Problem.DENIED, "responds with the error 403 AccountProblem"),
        (403, "InvalidObjectState", Problem.DENIED, "restore it in S3"),
        (400, "KMS.DisabledException", Problem.DOWN, "KMS key is disabled"),
        (400, "KMS.ThrottlingException", Problem.DOWN, "the error 400 KMS.ThrottlingException)"),
        (503, "SlowDown", Problem.DOWN, "the error 503 SlowDown"),
    ],
)
def test_error_responses_are_classified(responses, status, code, problem, reason):
    responses.append((status, code))
    actual = failure("s3://bucket")
    assert (actual[0], reason in actual[1]) == (problem, True), actual


def test_server_without_conditional_writes_is_checked_first(responses):
    responses += [(501, "NotImplemented")] * 3 + [(404, ""), (200, ""), (200, "")]
    location = open_location("s3://bucket")
    assert [location.create("a", [b"x"]) for _ in range(2)] == [True, False]


def test_a_404_with_an_error_code_does_not_blame_the_endpoint():
    config = S3Config("http://127.0.0.1:1", "us-east-1", b"", {}, "")
    error = OSError("status code: 404 Not Found: <Error><Code>NoSuchUpload</Code></Error>")
    assert s3_errors.classify(error, config) == (
        Problem.MISSING,
        "no such object (http://127.0.0.1:1 responds with the error 404 NoSuchUpload)",
    )


def test_an_unknown_error_is_not_called_a_failed_connection():
    config = S3Config("http://127.0.0.1:1", "us-east-1", b"", {}, "")
    error = OSError('Generic S3 error: Header is odd: "a-secret"\n\nDebug source: a-secret')
    reason = "unexpected error of the S3 client: Header is odd (http://127.0.0.1:1)"
    assert s3_errors.classify(error, config) == (Problem.DOWN, reason)


@pytest.mark.parametrize("operation", ["read", "list"])
@pytest.mark.parametrize("has_headers", [False, True])
def test_a_lost_connection_is_called_one(monkeypatch, operation, has_headers):
    def respond(_request):
        if not has_headers:
            raise ConnectionError
        return 200, {"ETag": '"1"', "Content-Length": 100}, b"short"

    monkeypatch.setattr("anchor.backup.locations.s3.RETRIES", 0)
    with serving(respond) as server:
        use_environment(monkeypatch, {"AWS_ENDPOINT_URL": server.origin, **WRITER})
        reason = f"the connection to the server failed ({server.origin})"
        assert failure("s3://bucket", operation) == (Problem.DOWN, reason)


def test_web_server_is_recognized(responses):
    responses.append((200, "<html>"))
    assert "not from an S3 server" in failure("s3://bucket", "list")[1]


@pytest.mark.parametrize("operation", ["create", "read", "list", "delete"])
def test_server_that_is_down_or_silent(monkeypatch, operation):
    monkeypatch.setattr("anchor.backup.locations.s3.RETRIES", 0)
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        port = server.getsockname()[1]
        use_port(monkeypatch, port)
        reason = f"the server refuses connections (http://127.0.0.1:{port})"
        assert failure("s3://bucket/a", operation) == (Problem.DOWN, reason)
        server.listen()
        monkeypatch.setattr("anchor.backup.locations.s3.IDLE_SECONDS", 0.05)
        assert "does not respond" in failure("s3://bucket/a", operation)[1]


@pytest.mark.system
@pytest.mark.parametrize(
    ("variables", "operation", "reason"),
    [
        (READER, "create", "access is denied"),
        (READER, "delete", "access is denied"),
        ({"AWS_ACCESS_KEY_ID": "other-key-id"}, "list", "the access key is unknown"),
        ({"AWS_SECRET_ACCESS_KEY": "other-secret"}, "read", "the secret key is wrong"),
    ],
)
def test_denied_access(s3, monkeypatch, variables, operation, reason):
    use_environment(monkeypatch, s3.server.environment | variables)
    actual = failure(s3.address, operation)
    assert (actual[0], reason in actual[1]) == (Problem.DENIED, True), actual


@pytest.mark.system
@pytest.mark.usefixtures("s3")
def test_missing_bucket():
    problem, reason = failure("s3://nothing/a", "list")
    assert problem is Problem.MISSING
    assert reason.startswith("the bucket does not exist; create it")


@pytest.mark.system
@pytest.mark.parametrize("variable", ["AWS_CA_BUNDLE", "SSL_CERT_FILE"])
def test_https_trusts_a_given_ca_or_those_of_the_system(s3, monkeypatch, variable):
    """``SSL_CERT_FILE`` moves the system's certificates, as it does for OpenSSL."""
    monkeypatch.setenv("AWS_ENDPOINT_URL", s3.server.tls_endpoint)
    assert "not trusted; set AWS_CA_BUNDLE" in failure(s3.address)[1]
    monkeypatch.setenv(variable, str(s3.server.ca_file))
    assert open_location(s3.address).create("a", [b"x"])


@pytest.mark.system
def test_machine_without_ca_certificates(s3, monkeypatch, tmp_path):
    (tmp_path / "empty").touch()
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "empty"))
    monkeypatch.setenv("SSL_CERT_DIR", str(tmp_path))
    assert open_location(s3.address).create("a", [b"x"])
    monkeypatch.setenv("AWS_ENDPOINT_URL", s3.server.tls_endpoint)
    assert "not trusted; set AWS_CA_BUNDLE" in failure(s3.address)[1]
    monkeypatch.setenv("AWS_CA_BUNDLE", str(s3.server.ca_file))
    assert open_location(s3.address).create("b", [b"x"])


@pytest.mark.parametrize(
    ("variables", "message"),
    [
        ({}, "no credentials for S3"),
        ({"AWS_ROLE_ARN": "role"}, "no credentials for S3"),
        ({"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": ""}, "only one of"),
        (WRITER | {"AWS_SESSION_TOKEN": "a-secret\nb"}, "AWS_SESSION_TOKEN contains a space"),
        (WRITER | {"AWS_ENDPOINT_URL": "localhost:9000"}, "AWS_ENDPOINT_URL must be a URL"),
        (WRITER | {"AWS_ENDPOINT": "http://a:a-secret@localhost"}, "AWS_ENDPOINT must be a URL"),
        (WRITER | {"AWS_REGION": "eu west"}, "is not a region"),
        (WRITER | {"AWS_CA_BUNDLE": "/gone"}, "cannot read AWS_CA_BUNDLE=/gone"),
        (WRITER | {"AWS_CA_BUNDLE": "/dev/null"}, "holds no certificate"),
    ],
)
def test_invalid_settings_are_named_without_secrets(variables, message):
    """Parsing opens no location."""
    with pytest.raises(ValueError, match=message) as caught:
        S3Config.from_environment(variables)
    assert "-secret" not in str(caught.value)


@pytest.mark.parametrize("quirk", ["object lock", "conflicts", "rate limit", "404 for deletions"])
def test_a_server_with_a_quirk_stores_and_deletes(mock_s3, monkeypatch, quirk):
    monkeypatch.setattr("anchor.backup.locations.s3_bucket.CONFLICT_PAUSES_SECONDS", (0.001,) * 4)
    mock_s3.quirks = {quirk}
    location = open_location("s3://bucket/a")
    assert [location.create(name, [b"x"]) for name in "aab"] == [True, False, True]
    location.replace("a", b"y")
    location.delete("gone", "b")
    assert mock_s3.objects == {"a/a": b"y"}


def test_blank_variables_and_newlines_do_not_reach_the_library(mock_s3, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL", os.environ["AWS_ENDPOINT_URL"] + "\n")
    monkeypatch.setenv("AWS_ENDPOINT_URL_S3", "")
    monkeypatch.setenv("AWS_SESSION_TOKEN", "\n")
    assert open_location("s3://bucket").create("a", [b"x"])
    assert mock_s3.objects == {"a": b"x"}


def test_a_listing_of_backups_is_one_request_without_segments(mock_s3):
    mock_s3.objects = dict.fromkeys(("anchor-1", ".anchor-2", "segments/a/1", "gaps/a/1"), b"")
    assert [each.name for each in open_location("s3://bucket").list("anchor-")] == ["anchor-1"]
    assert mock_s3.listings == [[".anchor-2", "anchor-1"]]


@pytest.mark.parametrize("name", ["a/b//c", "a/b/../c", "a/certificate\tc"])
def test_an_object_that_stops_a_listing_is_named(mock_s3, name):
    mock_s3.objects = {name: b""}
    problem, reason = failure("s3://bucket/a", "list")
    assert problem is Problem.DOWN  # A timeline that is denied would be skipped as another's.
    assert f"the object {name!r}" in reason


@pytest.mark.parametrize("stray", ["a//x", "a/logs//x", "a/segments/1//x", "a/timelines//x"])
def test_a_doubled_slash_does_not_hide_backups_or_segments(mock_s3, stray):
    names = {"anchor-": "anchor-1", "segments/1/": "segments/1/00", "timelines/": "timelines/0a"}
    mock_s3.objects = dict.fromkeys([stray, *(f"a/{name}" for name in names.values())], b"")
    location = open_location("s3://bucket/a")
    for prefix, name in names.items():
        assert [each.name for each in location.list(prefix)] == [name]
        assert list(location.list(prefix, name)) == []


def test_the_schedule_does_not_go_without_its_hidden_files(mock_s3):
    """They sort before the doubled slash, so no page has them without it."""
    mock_s3.objects = dict.fromkeys(("a/.anchor-1.then", "a/anchor-1", "a/logs//x"), b"")
    location = open_location("s3://bucket/a")
    assert [each.name for each in list_objects(location)] == [".anchor-1.then", "anchor-1"]
    mock_s3.objects["a//x"] = b""
    with pytest.raises(LocationError, match="the object 'a//x'"):
        list_objects(location)


@pytest.fixture
def role_server(mock_s3, monkeypatch, tmp_path):
    """The URL of a server that denies every request for a role's credentials."""
    authority = CertificateAuthority.new()
    pair = authority.for_node("sts", ["127.0.0.1"])
    (tmp_path / "ca").write_bytes(authority.pair.certificate)
    (tmp_path / "pair").write_bytes(pair.certificate + pair.key)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "pair")
    with serving(lambda _: (403, {}, b"<Code>AccessDenied</Code>"), context) as server:
        urls = (
            "AWS_ENDPOINT_URL_STS",
            "AWS_METADATA_ENDPOINT",
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        )
        for name in urls:
            monkeypatch.setenv(name, server.origin)
        monkeypatch.setenv("AWS_CA_BUNDLE", str(tmp_path / "ca"))
        monkeypatch.setenv("AWS_ROLE_ARN", "role")
        for name in WRITER:
            monkeypatch.delenv(name)
        yield server.origin
    assert not mock_s3.objects


@pytest.mark.costly
@pytest.mark.parametrize(
    "variable", ["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"]
)
def test_a_failed_role_names_its_file_or_its_server(role_server, monkeypatch, tmp_path, variable):
    token = tmp_path / "token"
    monkeypatch.setenv(variable, str(token))
    missing = f"cannot read the role's token file {token}: No such file or directory"
    assert failure("s3://bucket") == (Problem.DENIED, missing)
    token.write_text("a-secret")
    for operation in ("create", "read", "list", "delete"):
        problem, reason = failure("s3://bucket", operation)
        assert problem is Problem.DENIED
        assert reason.startswith("cannot get the role's credentials")
        assert f"{role_server} responds with the error 403 AccessDenied" in reason


@pytest.mark.parametrize("encryption", ["AES256", "aws:kms"])
def test_virtual_hosted_addresses_and_encryption_on_the_server(monkeypatch, encryption):
    with serving(lambda _: (200, {"ETag": '"1"'}, b"")) as server:
        use_environment(monkeypatch, {"AWS_ENDPOINT_URL": server.origin, **WRITER})
        monkeypatch.setenv("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "maybe")
        assert '"maybe", which is not a boolean' in failure("s3://bucket")[1]
        monkeypatch.setenv("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true")
        monkeypatch.setenv("AWS_SERVER_SIDE_ENCRYPTION", "yes")
        assert "AWS_SERVER_SIDE_ENCRYPTION is invalid" in failure("s3://bucket")[1]
        monkeypatch.setenv("AWS_SERVER_SIDE_ENCRYPTION", encryption)
        assert open_location("s3://bucket").create("a", [b"x"])
    (request,) = server.requests
    assert (request.path, request.headers["x-amz-server-side-encryption"]) == ("/a", encryption)

"""A pytest plugin with an S3 server in the test process, which imitates other vendors' servers.

It has one bucket and no ``DeleteObjects``. The quirks are from the vendors' documentation and from
public reports; none of those servers was run.
"""

import hashlib
import threading
import time
from urllib.parse import parse_qs, unquote, urlsplit

import pytest

from tests.support.programs.http_server import serving
from tests.support.programs.seaweedfs import WRITER, use_environment

# With these, every second attempt to write fails with this error.
_REJECTIONS = {"conflicts": (409, "ConditionalRequestConflict"), "rate limit": (429, "SlowDown")}


class MockS3:
    """``listings`` has the keys in each response to a listing. ``busy_requests`` get a 503."""

    def __init__(self):
        self.objects, self.listings, self.quirks = {}, [], set()
        self.delay_seconds = self.write_delay_seconds = self.busy_requests = self._writes = 0
        self._lock = threading.Lock()

    def __call__(self, request):
        time.sleep(self.delay_seconds + self.write_delay_seconds * (request.command == "PUT"))
        url = urlsplit(request.path)
        key = unquote(url.path).removeprefix("/bucket").removeprefix("/")
        with self._lock:
            if self.busy_requests:
                self.busy_requests -= 1
                return _error(503, "SlowDown")
            if request.command == "PUT":
                return self._put(key, request)
            if request.command == "DELETE":
                return self._delete(key)
            if request.command == "POST":
                return _error(501, "NotImplemented")
            if not key:
                return self._list({name: each[0] for name, each in parse_qs(url.query).items()})
            data = self.objects.get(key)
            return _error(404, "NoSuchKey") if data is None else (200, _headers(data), data)

    def _put(self, key, request):
        self._writes += 1
        if "read-only" in self.quirks:
            return _error(403, "AccessDenied")
        for quirk in self.quirks & _REJECTIONS.keys() if self._writes % 2 else ():
            return _error(*_REJECTIONS[quirk])
        if "object lock" in self.quirks and "x-amz-checksum-sha256" not in request.headers:
            return _error(400, "InvalidRequest")
        tag = _headers(self.objects[key])["ETag"] if key in self.objects else None
        tag = tag.strip('"') if tag and "bare etags" in self.quirks else tag
        if request.headers.get("If-Match", tag) != tag or (
            tag and "If-None-Match" in request.headers
        ):
            return _error(412, "PreconditionFailed")
        self.objects[key] = request.body
        if "loses responses" in self.quirks and self._writes % 2:
            return _error(502, "BadGateway")
        return 200, _headers(request.body), b""

    def _delete(self, key):
        if "refuses deletions" in self.quirks:
            return _error(403, "AccessDenied")
        if self.objects.pop(key, None) is None and "404 for deletions" in self.quirks:
            return _error(404, "NoSuchKey")
        return 204, {}, b""

    def _list(self, query):
        prefix, after = query.get("prefix", ""), query.get("start-after", "")
        keys = sorted(key for key in self.objects if key.startswith(prefix) and key > after)
        nested = {key for key in keys if "delimiter" in query and "/" in key[len(prefix) :]}
        directories = sorted({key[: key.index("/", len(prefix)) + 1] for key in nested})
        keys = [key for key in keys if key not in nested]
        self.listings.append(keys)
        contents = "".join(
            f"<Contents><Key>{key}</Key><Size>{len(self.objects[key])}</Size>"
            "<LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            for key in keys
        )
        for directory in directories:
            contents += f"<CommonPrefixes><Prefix>{directory}</Prefix></CommonPrefixes>"
        return 200, {}, f"<ListBucketResult>{contents}</ListBucketResult>".encode()


def _headers(data):
    tag = f'"{hashlib.sha256(data).hexdigest()}"'
    return {"ETag": tag, "Last-Modified": "Thu, 01 Jan 2026 00:00:00 GMT"}


def _error(status, code):
    return status, {}, f"<Error><Code>{code}</Code></Error>".encode()


@pytest.fixture
def mock_s3(monkeypatch):
    """A server for ``s3://bucket``, to which this process and its children connect."""
    server = MockS3()
    with serving(server) as served:
        use_environment(monkeypatch, {"AWS_ENDPOINT_URL": served.origin, **WRITER})
        yield server

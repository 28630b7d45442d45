"""Keeps generated requests on the test's own node, and keeps them short.

Every request of the ``requests`` library passes through :class:`Confinement` just before it is
sent, so no phase or check of schemathesis can avoid it.

- A request goes to the node and nowhere else, without a proxy.
- The membership routes make the node dial the addresses in the body. Each is replaced with a
  loopback port that the test has bound and on which nothing listens.
- A node accesses the location of a witness, so each is replaced with a path that does not exist,
  below the test's own directory.
- A node fetches keys from the URL of an issuer, so each is replaced with such a port too.
- A long poll waits for a millisecond, and an endless stream is closed after its headers.
- A load test is only planned.
- The administrator, whose token the requests carry, is neither changed nor deleted.
"""

from __future__ import annotations

import json
import re
import socket
import zlib
from contextlib import ExitStack, contextmanager
from tempfile import TemporaryDirectory
from unittest import mock
from urllib.parse import unquote, urlsplit

from requests.adapters import HTTPAdapter

_OWNED_PORTS = 4
_DURATION = re.compile(r"(?<=[?&]wait=)[0-9]{1,9}(\.[0-9]{0,9})?(ms|s|m|h)?(?=&|$)")
_LOCATION = re.compile(r"/|s3://|https?://")
_ADDRESS = re.compile(r"([A-Za-z0-9._-]{1,253}|\[[0-9A-Fa-f:.%]{2,64}\]):[0-9]{1,5}")


class Confinement:
    """Rewrites and sends the requests for one node."""

    def __init__(self, origin, addresses, location):
        self._location = location
        self._origin = origin
        self._addresses = addresses
        self._send = HTTPAdapter.send

    def send(self, adapter, request, **options):
        assert request.url.startswith(f"{self._origin}/"), f"a request for {request.url}"
        path = unquote(urlsplit(request.url).path)
        assert not path.startswith("/v3"), "etcd's calls are not described, and some dial too"
        if path.split("/")[:3] == ["", "users", "admin"]:
            request.url = f"{self._origin}{path.replace('admin', 'other', 1)}"
        request.url = _DURATION.sub("1ms", request.url)
        if path in {"/join", "/members"} and request.body:
            request.prepare_body(self._with_owned_addresses(request.body), None)
        if path.startswith("/witness") and request.body:
            request.prepare_body(_with_location(request.body, self._location), None)
        if path.startswith("/issuers") and request.body:
            request.prepare_body(_with_url(request.body, f"https://{self._addresses[0]}"), None)
        if path == "/bench" and request.method == "POST":
            request.prepare_body(_as_dry_run(request.body), None)
        response = self._send(adapter, request, **{**options, "proxies": {}, "stream": True})
        is_events = response.headers.get("Content-Type") == "text/event-stream"
        if response.ok and (path == "/watch" or is_events):
            response.close()
            response._content = b""
        return response

    def _with_owned_addresses(self, body):
        try:
            return json.dumps(self._replace_addresses(json.loads(body))).encode()
        except ValueError:
            return b"not JSON"

    def _replace_addresses(self, value, name=""):
        """Replace valid addresses with owned ones, and invalid ones with one that has no host."""
        if isinstance(value, dict):
            return {key: self._replace_addresses(each, key) for key, each in value.items()}
        if isinstance(value, list):
            return [self._replace_addresses(each, name) for each in value]
        if not isinstance(value, str) or name not in {"addr", "http_addr"}:
            return value
        if not _ADDRESS.fullmatch(value):
            return "(no address)"
        return self._addresses[zlib.crc32(value.encode()) % len(self._addresses)]


def _with_location(body, owned):
    try:
        fields = json.loads(body)
    except ValueError:
        return b"not JSON"
    if isinstance(fields, dict) and isinstance(fields.get("location"), str):
        fields["location"] = owned if _LOCATION.match(fields["location"]) else "(no location)"
    return json.dumps(fields).encode()


def _with_url(body, owned):
    try:
        fields = json.loads(body)
    except ValueError:
        return b"not JSON"
    if isinstance(fields, dict) and "://" in str(fields.get("url")):
        fields["url"] = owned
    return json.dumps(fields).encode()


def _as_dry_run(body):
    try:
        fields = json.loads(body or "{}")
    except ValueError:
        return body
    if isinstance(fields, dict) and fields.get("dry_run", False) is False:
        return json.dumps(fields | {"dry_run": True}).encode()
    return body


@contextmanager
def confined_to(origin):
    """Confine all requests in the block to the node with this scheme, host and port."""
    with ExitStack() as stack:
        addresses = []
        for _ in range(_OWNED_PORTS):
            owned = stack.enter_context(socket.socket())
            owned.bind(("127.0.0.1", 0))
            addresses.append("{}:{}".format(*owned.getsockname()))
        directory = stack.enter_context(TemporaryDirectory())
        confinement = Confinement(origin, addresses, f"{directory}/absent/witness")
        stack.enter_context(
            mock.patch.object(HTTPAdapter, "send", lambda *a, **k: confinement.send(*a, **k))  # noqa: PLW0108 - a bound method would not get the adapter
        )
        yield addresses

"""A record that is a key in another anchor cluster.

``Client`` is not used, because it takes credentials from the environment and the default directory,
which belong to this cluster, and sends them to the members that it discovers. These requests go
only to the hosts of the location, and follow no redirect.
"""

from __future__ import annotations

import http.client
import json
import re
import time
from base64 import b64encode
from contextlib import closing
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import unquote_to_bytes

from anchor.client.clock import clock
from anchor.client.errors import BadCredentials
from anchor.client.http.connections import NotSent, Request, describe_error
from anchor.client.http.credentials import Credentials
from anchor.client.http.endpoints import host_and_port
from anchor.client.http.resolver import name_of
from anchor.client.sync_io import connect
from anchor.conventions.numeric_id import numeric_id
from anchor.node.witness.stores.interface import (
    MAX_RECORD_BYTES,
    Stored,
    UnsafeStorageError,
    WitnessError,
)
from anchor.security.witness_location import origins_of

if TYPE_CHECKING:
    from anchor.security.witness_location import WitnessCredentials


class _Response(NamedTuple):
    origin: str
    status: int
    headers: http.client.HTTPMessage
    body: bytes
    is_token_replaced: bool

    @property
    def fields(self) -> dict[str, Any]:
        try:
            fields = json.loads(self.body)
        except ValueError, RecursionError:
            return {}
        return fields if isinstance(fields, dict) else {}


class _UnavailableError(WitnessError):
    """One host failed, and another may succeed."""


class ClusterBackend:
    """A :class:`~anchor.node.witness.stores.interface.Backend` at ``https://HOST:PORT,…/KEY``."""

    def __init__(
        self, location: str, credentials: WitnessCredentials, cluster_id: str, seconds: float
    ) -> None:
        self._location, self._files = location, credentials
        self._cluster_id, self._seconds = cluster_id, seconds
        self._origins = origins_of(location)
        self._path = "/kv/" + location.split("/", 3)[3]
        self._first = 0  # the host that is tried first
        self._identified = Credentials(credentials.files)
        self._anonymous = Credentials({"ca": credentials.ca})

    def sibling(self, suffix: str) -> ClusterBackend:
        sibling = ClusterBackend(
            self._location + suffix, self._files, self._cluster_id, self._seconds
        )
        sibling._first, sibling._identified = self._first, self._identified
        return sibling

    def prepare(self) -> None:
        """Check that all hosts that respond are in one cluster, and that it is not this one."""
        # Unlike /status, etcd's API names the cluster to a user who may only read the key.
        key = b64encode(unquote_to_bytes(self._path.removeprefix("/kv/"))).decode()
        body = json.dumps({"key": key, "count_only": True}).encode()
        request = Request("POST", "/v3/kv/range", body, {"Content-Type": "application/json"})
        cluster_ids, failures = set(), []
        self._start_lookups()
        for origin in self._origins:
            try:
                response = self._exchange(origin, request, self._seconds / len(self._origins))
            except _UnavailableError as error:
                failures.append(error)
                continue
            header = response.fields.get("header")
            if not isinstance(header, dict) or "cluster_id" not in header:
                self.read()  # raises a clearer error if credentials are missing
                raise self._error(response)
            cluster_ids.add(str(header["cluster_id"]))
        if not cluster_ids:
            raise failures[0]
        if str(numeric_id(self._cluster_id)) in cluster_ids:
            raise UnsafeStorageError("a cluster cannot be its own witness; use another cluster")
        if len(cluster_ids) > 1:
            raise UnsafeStorageError("the hosts belong to different clusters; list only one's")

    def identify(self) -> str:
        """Return "", because only a directory can be replaced by a mount."""
        return ""

    def read(self) -> Stored | None:
        response = self._send(Request("GET", self._path, None, {"X-Consistency": "linearizable"}))
        if response.status == 200 and _is_from_anchor(response) and "ETag" in response.headers:
            return Stored(response.body, response.headers["ETag"])
        if _is_missing_key(response):
            return None
        raise self._error(response)

    def create(self, data: bytes) -> bool:
        return self._put(data, {"If-None-Match": "*"})

    def swap(self, tag: str, data: bytes) -> bool:
        return bool(tag) and self._put(data, {"If-Match": tag})

    def delete(self) -> None:
        response = self._send(Request("DELETE", self._path))
        if not (_is_success(response) or _is_missing_key(response)):
            raise self._error(response)

    def _put(self, data: bytes, condition: dict[str, str]) -> bool:
        response = self._send(Request("PUT", self._path, data, condition))
        if _is_success(response):
            return True
        if response.status == 412:
            return False
        raise self._error(response)

    def _send(self, request: Request) -> _Response:
        """Try the hosts in turn. A conditional write that is sent twice is applied at most once."""
        deadline, count = time.monotonic() + self._seconds, len(self._origins)
        first, failures = self._first, []
        self._start_lookups()
        for tried in range(count):
            self._first = index = (first + tried) % count
            seconds = (deadline - time.monotonic()) / min(2, count - tried)
            try:
                return self._exchange(self._origins[index], request, seconds)
            except _UnavailableError as error:
                failures.append(str(error))
        self._first = (first + 1) % count  # the first host gets the most time
        raise WitnessError("; ".join(sorted(failures)))

    def _start_lookups(self) -> None:
        """Look up all hosts at once. Each has only a share of the time, which DNS may exceed."""
        for origin in self._origins:
            with name_of(*host_and_port(origin)).look_up(lambda: None, 0):
                pass

    def _exchange(self, origin: str, request: Request, seconds: float) -> _Response:
        """Send a request, and once more if its token was replaced and revoked meanwhile."""
        deadline = clock() + seconds
        response = self._exchange_once(origin, request, deadline)
        if response.is_token_replaced:
            return self._exchange_once(origin, request, deadline)
        return response

    def _exchange_once(self, origin: str, request: Request, deadline: float) -> _Response:
        credentials = self._identified if origin in self._files.origins else self._anonymous
        try:
            with closing(connect(origin, deadline - clock(), credentials)) as connection:
                connection.send_request(request, deadline)
                with connection.getresponse() as raw:
                    body = raw.read(MAX_RECORD_BYTES)
                    if raw.length and len(body) < MAX_RECORD_BYTES:
                        raise _UnavailableError(f"{origin} sent an incomplete response")
                    token = connection.token if raw.status == 401 else None
                    is_replaced = token is not None and token.is_outdated
                    response = _Response(origin, raw.status, raw.headers, body, is_replaced)
        except BadCredentials as error:
            raise WitnessError(str(error)) from None
        except NotSent as error:
            raise _UnavailableError(
                str(error).replace("--ca or ANCHOR_CA", "--witness-ca")
            ) from None
        except TimeoutError:
            raise _UnavailableError(f"{origin} did not respond in time") from None
        except OSError as error:
            raise _UnavailableError(f"{origin}: {describe_error(error)}") from None
        except http.client.HTTPException, ValueError:
            raise _UnavailableError(f"{origin} sent no valid HTTP response") from None
        if response.status >= 500 or response.status == 429:
            raise _UnavailableError(_describe(response))
        return response

    def _error(self, response: _Response) -> WitnessError:
        origin, files = response.origin, self._files
        if response.status == 403 and response.fields:
            hint = "grant read and write permission for the key as a prefix"
            return WitnessError(f"{origin} denies access; {hint}")
        if response.status != 401:
            return WitnessError(_describe(response))
        if not (files.token_file or files.cert):
            hint = "set --witness-token-file or --witness-cert"
        elif origin not in files.origins:
            hint = "add it to --witness-hosts, so that this node sends them there"
        else:
            hint = f"it rejected {files.token_file or files.cert}"
        return WitnessError(f"{origin} requires valid credentials; {hint}")


def _is_from_anchor(response: _Response) -> bool:
    return "X-Raft-Term" in response.headers


def _is_success(response: _Response) -> bool:
    return response.status in {200, 201, 204} and _is_from_anchor(response)


def _is_missing_key(response: _Response) -> bool:
    return response.status == 404 and _is_from_anchor(response)


def _describe(response: _Response) -> str:
    """Quote only the status and anchor's error code, because the server could be any."""
    code = response.fields.get("code")
    if response.body.startswith(b"this port speaks TLS"):
        return f"{response.origin} requires TLS; use https://"
    if isinstance(code, str) and re.fullmatch(r"[a-z_]{1,40}", code):
        return f"{response.origin} responds with the error {response.status} {code}"
    if 300 <= response.status < 400:
        return f"{response.origin} redirects the request; use the address of a node"
    return f"{response.origin} responds with the status {response.status}, and not as anchor does"

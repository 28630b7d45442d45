"""Calls a node through all three APIs, and raises AssertionError if a request harms it."""

from __future__ import annotations

import json
import re
from collections import Counter, deque
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPException
from typing import TYPE_CHECKING
from urllib.parse import quote, urlencode

import grpc
from google.protobuf.json_format import MessageToJson

from anchor.etcd.gateway.paths import PATHS
from anchor.etcd.methods import AUTH_METHODS, METHODS
from tests.random_states.probe import STALL
from tests.support.cluster.processes import RESPONSE_SECONDS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from tests.support.cluster.processes import NodeProcess

    Consumer = Callable[[Iterator[bytes]], bytes]  # of the parts or messages of a response

RPCS = {method.name: (path, method) for path, method in (METHODS | AUTH_METHODS).items()}
GATEWAY_PATHS = {method.name: f"/v3/{path}" for path, method in PATHS.items()}

_FAILED_CODES = {
    "INTERNAL",
    "UNAVAILABLE",
    "UNKNOWN",
    "DATA_LOSS",
    "DEADLINE_EXCEEDED",
    "CANCELLED",
}
_NO_CANDIDATE = "election: no leader"  # As in etcd, this has the code UNKNOWN or the status 500.
_FAILURE_IN_LOG = re.compile(f'Traceback|"level": "(error|critical)"|{STALL}')


class Client(ExitStack):
    """Each call returns the response's bytes, or None if the node rejects the request properly.

    An operation is a route, such as ``GET /kv/{key}``, or the name of an RPC, such as ``range``.
    """

    def __init__(self, node: NodeProcess) -> None:
        super().__init__()
        self.successes: Counter[str] = Counter()  # by operation
        self.recent: deque[str] = deque(maxlen=8)  # requests and rejections, for a report
        self._node = node
        node.log_path.touch()
        self._log = self.enter_context(node.log_path.open(errors="replace"))

    def connect(self) -> None:
        """Open a gRPC connection to the node, which has just started."""
        address = f"{self._node.host}:{self._node.http_port}"
        options = ("grpc.use_local_subchannel_pool", 1), ("grpc.max_receive_message_length", -1)
        self._channel = self.enter_context(grpc.insecure_channel(address, options))

    def http(
        self,
        operation: str,
        body: bytes | dict | None = None,
        *,
        headers: dict[str, str] | None = None,
        token: str = "",
        consume: Consumer = b"".join,
        **parameters: object,
    ) -> bytes | None:
        """Send a request. The parameters that the route does not name form the query."""
        method, route = operation.split()
        target = re.sub(r"{(\w+)}", lambda name: quote(parameters.pop(name[1])), route)
        if parameters:
            target += "?" + urlencode(parameters, quote_via=quote)
        headers = dict(headers or {})
        if token := token or self._node.token:
            headers["Authorization"] = f"Bearer {token}"
        with (
            self._checked(f"{method} {target} {body or ''} {headers}"),
            closing(self._node.connection(RESPONSE_SECONDS)) as connection,
        ):
            content = json.dumps(body) if isinstance(body, dict) else body
            connection.request(method, target, content, headers)
            with connection.getresponse() as response:
                if response.status >= 300:
                    text = response.read().decode()
                    self.recent.append(f"  {response.status} {text.strip()}")
                    assert response.status < 500 or _NO_CANDIDATE in text, f"{operation} has failed"
                    return None
                self.successes[operation] += 1
                # Unlike iterating over lines, ``read1`` raises if the response is cut off.
                return consume(iter(response.read1, b""))

    def gateway(self, name: str, fields: dict, **options) -> bytes | None:
        """Call an RPC through the JSON gateway, with the options of ``http``."""
        body = MessageToJson(RPCS[name][1].request_type(**fields), indent=None)
        return self.http(f"POST {GATEWAY_PATHS[name]}", body.encode(), **options)

    def grpc(
        self, name: str, fields: dict, *, token: str = "", consume: Consumer = b"".join
    ) -> bytes | None:
        """Call an RPC with one request."""
        path, method = RPCS[name]
        request = method.request_type(**fields).SerializeToString()
        token = token or self._node.token
        with self._checked(f"{name} {fields}"):
            metadata = [("token", token)] if token else []
            call = self._channel.unary_stream(path)(request, RESPONSE_SECONDS, metadata)
            try:
                response = consume(call)
            except grpc.RpcError as error:
                self.recent.append(f"  {error.code().name} {error.details()}")
                if error.code().name in _FAILED_CODES and error.details() != _NO_CANDIDATE:
                    raise
                return None
            finally:
                call.cancel()
            self.successes[name] += 1
            return response

    @contextmanager
    def _checked(self, request: str) -> Iterator[None]:
        self.recent.append(request[:1000])
        try:
            yield
        except (OSError, HTTPException, grpc.RpcError) as error:
            raise AssertionError(f"the request has failed: {error!r}") from None
        finally:
            self.check_node()

    def check_node(self) -> None:
        """Fail if the node has stopped, or has logged an error or a stall since the last check."""
        text = self._log.read()
        assert not _FAILURE_IN_LOG.search(text), text.replace("\\n", "\n")
        assert not self._node.has_exited, f"the node has stopped\n{text}"

"""Finds the handler of a request, and the permission that it needs, among the declared routes."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import quote, unquote, unquote_to_bytes

from anchor.api.http.responses import method_not_allowed, not_found
from anchor.api.http.target import KEY_PREFIX, KEY_ROUTE, origin_form, parse_query, path_form
from anchor.api.net.accounting import Tracking
from anchor.api.net.response_budget import within_budget

if TYPE_CHECKING:
    from collections.abc import Iterable

    import falcon

    from anchor.security.access_policy import Requirement

Handler = Callable[..., None]
"""Takes Falcon's request and response, and the parameters of the path by name."""

_METHODS = ("GET", "PUT", "POST", "DELETE", "HEAD")  # in the order of the Allow header
_USER_IN_QUERY = re.compile(rb"/users/-(/tokens|/block|)\?(.*)")  # No user has the name "-".


class Route(NamedTuple):
    """A path with its methods, which are separated by spaces. GET implies HEAD.

    In the path, ``{name}`` matches a segment, which is percent-decoded, and ``{name:path}`` matches
    the rest. Only a caller that meets the requirement reaches the handler. ``tracking`` says what
    ``top`` and ``slow`` record of the path's requests. A probe, and any path below it, is served
    even beyond the connection limit, for health checks and to find the client that leaks.
    """

    methods: str
    path: str
    requirement: Requirement
    handler: Handler
    tracking: Tracking = Tracking.NONE
    is_probe: bool = False


class Endpoint(dict[str, Handler]):
    """The handlers of one path by HTTP method. A method without a requirement is denied."""

    def __init__(self, path: str) -> None:
        super().__init__()
        self.path = path
        self.requirements: dict[str, Requirement] = {}

    def add(self, route: Route) -> None:
        for method in route.methods.split():
            self[method], self.requirements[method] = route.handler, route.requirement
            if method == "GET":
                self["HEAD"], self.requirements["HEAD"] = route.handler, route.requirement
                self["GET"] = within_budget(route.handler)

    def __missing__(self, method: str) -> Handler:
        if self.path == KEY_ROUTE:
            return self["PUT"]  # It rejects the method, which then counts for this route.
        raise method_not_allowed(method, ", ".join(each for each in _METHODS if each in self))


class RawRouter:
    """Routes by the raw request target; Falcon's own router sees only the decoded one.

    The server must provide ``RAW_URI``, as Gunicorn and Falcon's test client do. Any method that a
    path lacks, even an unknown one, gets 405 with an Allow header.
    """

    def __init__(self, routes: Iterable[Route]) -> None:
        self.endpoints: dict[str, Endpoint] = {}
        for route in routes:
            self.endpoints.setdefault(route.path, Endpoint(route.path)).add(route)
        self._fixed: dict[bytes, Endpoint] = {}
        self._patterns: list[tuple[re.Pattern[bytes], Endpoint]] = []
        for path, endpoint in self.endpoints.items():
            if "{" not in path:
                self._fixed[path.encode()] = endpoint
            elif path != KEY_ROUTE:
                self._patterns.append((_compile(path), endpoint))

    def find(
        self, _uri: str, req: falcon.Request
    ) -> tuple[Endpoint, Endpoint, dict[str, Any], str]:
        """Return what Falcon expects: a resource, its responders, the parameters and the path."""
        target = origin_form(req.env["RAW_URI"].encode("latin-1"))
        if in_query := _USER_IN_QUERY.fullmatch(target):  # Proxies alter a slash in the path.
            name = parse_query(in_query[2], ("name",)).get("name", b"")
            target = b"/users/" + quote(name, safe="").encode() + in_query[1]
            req.path = unquote(target)  # for the audit log
        if (found := self.match(target)) is not None:
            endpoint, parameters = found
            return endpoint, endpoint, parameters, endpoint.path
        if target == b"*" or req.method == "CONNECT":
            raise method_not_allowed(req.method, "GET, HEAD, PUT, POST, DELETE")
        problem = not_found("there is no such route")
        problem.extra = {"unknown_route": True}
        raise problem

    def match(self, target: bytes) -> tuple[Endpoint, dict[str, Any]] | None:
        """Return the endpoint of a target in origin form with the parameters of its handler."""
        if target.startswith(KEY_PREFIX):
            return self.endpoints[KEY_ROUTE], {"target": path_form(target)}
        path = target.partition(b"?")[0]
        if path in self._fixed:
            return self._fixed[path], {}
        for pattern, endpoint in self._patterns:
            if found := pattern.fullmatch(path):
                decode = _verbatim if endpoint.path.endswith(":path}") else _segment
                groups = found.groupdict().items()
                return endpoint, {name: decode(raw) for name, raw in groups}
        return None


def _verbatim(raw: bytes) -> str:
    return raw.decode("latin-1")


def _segment(raw: bytes) -> str:
    """Decode a segment as UTF-8. Other bytes become NUL, which no name or ID contains."""
    return unquote_to_bytes(raw).decode(errors="replace").replace("\ufffd", "\0")


def _compile(path: str) -> re.Pattern[bytes]:
    pattern = re.sub(r"\\\{(\w+)\\\}", r"(?P<\1>[^/]+)", re.escape(path))
    return re.compile(re.sub(r"\\\{(\w+):path\\\}", r"(?P<\1>.+)", pattern).encode())

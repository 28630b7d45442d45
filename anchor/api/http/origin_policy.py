"""Protects the node against cross-site requests and DNS rebinding from browsers.

Any web page can make a browser send requests to any address that the browser can reach, including a
node on the same machine or behind a firewall. The browser describes such requests in headers that
pages cannot change (Fetch, https://fetch.spec.whatwg.org):

1. ``Sec-Fetch-Site`` gives the relation between the page and the node. It is sent over TLS and to
   localhost.
2. ``Origin`` names the page. It is sent with every write, and every read that the page can inspect.
3. Over plain HTTP, a cross-site image or script request has neither header. The page cannot read
   the response, and ``Cross-Origin-Resource-Policy`` also hides whether the resource exists.

With DNS rebinding, a page makes its own host name resolve to the node, so that the browser treats
the node as same-origin. The browser still sends that name as ``Host``, and the node rejects names
that it does not know.

``Accept-Language`` distinguishes browsers from programs. Node.js sends it too, but with
``Sec-Fetch-Mode`` and without ``Sec-Fetch-Site``, which no browser does. Programs are not checked.

The web console shares its origin with the API, whose responses contain what clients have stored. A
browser is therefore told to treat each of them as inert data, whatever it contains.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from anchor.api.http.responses import Problem, Response, send
from anchor.api.http.wsgi import CONDITION_HEADER_NAMES
from anchor.conventions.addresses import is_ip_address

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping

    import falcon

FOREIGN_PAGE = "foreign_page"
"""The error code of requests rejected here."""

_LINKABLE_PATHS = frozenset(
    {"/", "/health", "/leader", "/livez", "/members", "/metrics", "/readyz", "/status", "/version"}
    | {"/openapi.json", "/ui", "/ui/"}
)
"""Paths that other sites may link to. They reveal nothing about keys, even by their status."""

_DATA_POLICY = "default-src 'none'; frame-ancestors 'none'; sandbox"

_EXPOSED_HEADERS = (
    "ETag, Retry-After, X-Applied-Index, X-Consistency, X-Deleted, X-Raft-Leader, X-Raft-Term, "
    "X-Replayed, X-Revision"
)
_PREFLIGHT_HEADERS = (
    b"Access-Control-Allow-Methods: GET, HEAD, PUT, POST, DELETE\r\n"
    b"Access-Control-Allow-Headers: %b\r\n"
    b"Access-Control-Max-Age: 7200\r\n"
) % ", ".join(
    ("Authorization", "Content-Type", "X-Consistency", "X-Message", *CONDITION_HEADER_NAMES)
).encode()


def is_browser(environ: Mapping[str, str]) -> bool:
    """Return whether a request looks like a browser's. ``fast_parser.py`` uses the same headers."""
    return (
        "HTTP_ORIGIN" in environ
        or "HTTP_SEC_FETCH_SITE" in environ
        or ("HTTP_ACCEPT_LANGUAGE" in environ and "HTTP_SEC_FETCH_MODE" not in environ)
    )


class OriginPolicy:
    """Falcon middleware that rejects disallowed browser requests before any handler runs.

    ``names`` are the node's configured host names. ``origins`` are the allowed pages, such as
    ``https://a.example``. ``certificate_names`` returns the host names in the current certificate.
    """

    def __init__(
        self,
        names: Collection[str] = (),
        origins: Collection[str] = (),
        certificate_names: Callable[[], Collection[str]] = frozenset,
    ) -> None:
        self._origins = frozenset(origins)
        self._names = {"localhost", *map(str.lower, names), *map(_host_name, origins)}
        self._certificate_names = certificate_names

    def process_request(self, req: falcon.Request, resp: falcon.Response) -> None:
        """Accept the request or respond to a CORS preflight; raises Problem otherwise."""
        environ = req.env
        if not is_browser(environ):
            return
        if environ.get("HTTP_ORIGIN") in self._origins:
            if req.method == "OPTIONS" and "HTTP_ACCESS_CONTROL_REQUEST_METHOD" in environ:
                send(Response(204, _PREFLIGHT_HEADERS, b""), resp)
                resp.complete = True
            return
        host = environ.get("HTTP_HOST", "").lower()
        name = _host_name(host)
        if not (is_ip_address(name.strip("[]")) or self._is_known_host(name)):
            is_secure = environ.get("HTTP_X_FORWARDED_PROTO") == "https"  # only for the hint
            scheme = "https" if is_secure else req.scheme
            raise _forbidden(
                f"a browser used the unknown host name {host[:100]} for this node; "
                f"open it by its IP address, or start it with --allow-origin {scheme}://{host[:100]}"
            )
        if _is_cross_site(req, host):
            origin = environ.get("HTTP_ORIGIN", "null")[:100]
            hint = "" if origin == "null" else f"; --allow-origin {origin} would allow it"
            raise _forbidden(f"this request came from another web page{hint}")

    def process_response(
        self, req: falcon.Request, resp: falcon.Response, _resource: object, _succeeded: object
    ) -> None:
        """Add the headers that control which pages may read the response, and that none runs it."""
        if not is_browser(req.env):
            return
        resp.set_header("X-Content-Type-Options", "nosniff")
        resp.set_header("X-Frame-Options", "DENY")
        if resp.get_header("Content-Security-Policy") is None:  # the console's files have their own
            resp.set_header("Content-Security-Policy", _DATA_POLICY)
        origin = req.env.get("HTTP_ORIGIN", "")
        if origin in self._origins:
            resp.set_header("Access-Control-Allow-Origin", origin)
            resp.set_header("Access-Control-Expose-Headers", _EXPOSED_HEADERS)
            resp.append_header("Vary", "Origin")
        else:
            resp.set_header("Cross-Origin-Resource-Policy", "same-origin")

    def _is_known_host(self, name: str) -> bool:
        certificate_names = self._certificate_names()
        wildcard = f"*.{name.partition('.')[2]}"
        return name in self._names or name in certificate_names or wildcard in certificate_names


def _is_cross_site(req: falcon.Request, host: str) -> bool:
    environ = req.env
    site = environ.get("HTTP_SEC_FETCH_SITE")
    if site is None:
        origin = environ.get("HTTP_ORIGIN")
        return origin is not None and origin.partition("://")[2].lower() != host
    is_link = (
        req.method in {"GET", "HEAD"}
        and environ.get("HTTP_SEC_FETCH_MODE") == "navigate"
        and environ.get("HTTP_SEC_FETCH_DEST") == "document"
        and req.path in _LINKABLE_PATHS
    )
    return site not in {"same-origin", "none"} and not is_link  # none: the user typed the URL


def _forbidden(detail: str) -> Problem:
    return Problem(403, FOREIGN_PAGE, detail)


def _host_name(address: str) -> str:
    """Return the host name in ``host:port`` or in an origin."""
    return re.sub(r":[0-9]*$", "", address.rpartition("://")[2]).removesuffix(".").lower()

"""What a browser may ask for, and on whose behalf.

Any web page can have the browser that shows it send requests to any address that this browser
reaches: to a node on the same machine, or behind the company's firewall. The browser says so, in
fields that no page can change (Fetch, https://fetch.spec.whatwg.org):

1. ``Sec-Fetch-Site`` says how the page that asks is related to the node. It comes over TLS, and
   from the node's own machine.
2. ``Origin`` names that page: with every write, and every read that it wants to see.
3. Over plain HTTP an image or a script of another page comes without either. The page cannot see
   what it was answered; ``Cross-Origin-Resource-Policy`` hides whether there was anything, too.

A page can also have the name that it came from mean the node's address from now on (DNS rebinding).
Then it is the node's own page, for the browser. But the browser says that name, as ``Host``, and an
attacker has none that the node knows.

``Accept-Language`` tells browsers from programs. Node.js has it too, with ``Sec-Fetch-Mode`` and
without ``Sec-Fetch-Site``, as no browser does. Programs may ask by any name, and by no page.
"""

from __future__ import annotations

import ipaddress
import re
from typing import TYPE_CHECKING

from anchor.api.http.request_headers import CONDITION_NAMES
from anchor.api.http.responses import Answer, Problem, send

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping

    import falcon

FOREIGN_PAGE = "foreign_page"
"""The code of what is refused here."""

_LINKED = frozenset(
    {"/", "/health", "/leader", "/livez", "/members", "/metrics", "/readyz", "/status", "/version"}
)
"""What other pages may link to. It tells nothing of keys, not even by whether it is there."""

_SHOWN = (
    "ETag, Retry-After, X-Applied-Index, X-Consistency, X-Raft-Leader, X-Raft-Term, X-Replayed, "
    "X-Revision"
)
_ALLOWED = (
    b"Access-Control-Allow-Methods: GET, HEAD, PUT, POST, DELETE\r\n"
    b"Access-Control-Allow-Headers: %b\r\n"
    b"Access-Control-Max-Age: 7200\r\n"
) % ", ".join(("Authorization", "Content-Type", "X-Consistency", *CONDITION_NAMES)).encode()


def is_browser(environ: Mapping[str, str]) -> bool:
    """Whether a request looks like a browser's; ``fast_parser.py`` goes by the same fields."""
    return (
        "HTTP_ORIGIN" in environ
        or "HTTP_SEC_FETCH_SITE" in environ
        or ("HTTP_ACCEPT_LANGUAGE" in environ and "HTTP_SEC_FETCH_MODE" not in environ)
    )


class Browsers:
    """Refuses what browsers may not ask for: Falcon's middleware, before anything is done.

    ``names`` are hosts that the node was told, ``origins`` the pages that may ask, like
    ``https://a.example``; ``certified`` gives the names in its certificate, as they are now.
    """

    def __init__(
        self,
        names: Collection[str] = (),
        origins: Collection[str] = (),
        certified: Callable[[], Collection[str]] = frozenset,
    ) -> None:
        self._origins = frozenset(origins)
        self._names = {"localhost", *map(str.lower, names), *map(_name_in, origins)}
        self._certified = certified

    def process_request(self, req: falcon.Request, resp: falcon.Response) -> None:
        """Let it pass, or answer a question about what may pass; raises a Problem."""
        environ = req.env
        if not is_browser(environ):
            return
        if environ.get("HTTP_ORIGIN") in self._origins:
            if req.method == "OPTIONS" and "HTTP_ACCESS_CONTROL_REQUEST_METHOD" in environ:
                send(Answer(204, _ALLOWED, b""), resp)
                resp.complete = True
            return
        host = environ.get("HTTP_HOST", "").lower()
        name = _name_in(host)
        if not (_is_address(name) or self._knows(name)):
            raise _refusal(
                f"a browser calls this node {host[:100]}, which it was not told; "
                f"open it by its IP address, or start it with --allow-origin {req.scheme}://{host[:100]}"
            )
        if _is_for_another_page(req, host):
            origin = environ.get("HTTP_ORIGIN", "null")[:100]
            cure = "" if origin == "null" else f"; --allow-origin {origin} would let it"
            raise _refusal(f"another web page has asked for this{cure}")

    def process_response(
        self, req: falcon.Request, resp: falcon.Response, _resource: object, _succeeded: object
    ) -> None:
        """Say who may see the answer."""
        if not is_browser(req.env):
            return
        origin = req.env.get("HTTP_ORIGIN", "")
        if origin in self._origins:
            resp.set_header("Access-Control-Allow-Origin", origin)
            resp.set_header("Access-Control-Expose-Headers", _SHOWN)
            resp.append_header("Vary", "Origin")
        else:
            resp.set_header("Cross-Origin-Resource-Policy", "same-origin")

    def _knows(self, name: str) -> bool:
        certified = self._certified()
        any_there = f"*.{name.partition('.')[2]}"
        return name in self._names or name in certified or any_there in certified


def _is_for_another_page(req: falcon.Request, host: str) -> bool:
    environ = req.env
    site = environ.get("HTTP_SEC_FETCH_SITE")
    if site is None:
        origin = environ.get("HTTP_ORIGIN")
        return origin is not None and origin.partition("://")[2].lower() != host
    is_link = (
        req.method in {"GET", "HEAD"}
        and environ.get("HTTP_SEC_FETCH_MODE") == "navigate"
        and environ.get("HTTP_SEC_FETCH_DEST") == "document"
        and req.path in _LINKED
    )
    return site not in {"same-origin", "none"} and not is_link  # none: a person has typed it


def _refusal(detail: str) -> Problem:
    return Problem(403, FOREIGN_PAGE, detail)


def _name_in(where: str) -> str:
    """Give the host of ``host:port``, or of an origin."""
    return re.sub(r":[0-9]*$", "", where.rpartition("://")[2]).removesuffix(".").lower()


def _is_address(name: str) -> bool:
    try:
        ipaddress.ip_address(name.strip("[]"))
    except ValueError:
        return False
    return True

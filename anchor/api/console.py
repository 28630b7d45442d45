"""``/ui/``: serves the web console's files (:mod:`anchor.console`), and sends browsers to them.

The files contain no data of the cluster, so they need no authentication. Redirects are relative, so
the console also works behind a proxy that adds a path prefix.
"""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import TYPE_CHECKING

from anchor import console
from anchor.api.http.responses import Problem, Response, not_found, send
from anchor.system import interpreter

if TYPE_CHECKING:
    import falcon

_STATIC = Path(console.__file__).parent / "static"
_MEDIA_TYPES = {
    ".css": "text/css; charset=utf-8",
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}
_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'; trusted-types 'none'"
)
_HEADERS = (
    f"Content-Security-Policy: {_POLICY}\r\n"
    "X-Frame-Options: DENY\r\n"
    "X-Content-Type-Options: nosniff\r\n"
    "Referrer-Policy: no-referrer\r\n"
    "Cache-Control: no-cache\r\n"  # a browser revalidates, so it never mixes two versions
)
_REDIRECT = Response(
    302,
    b"Location: ui/\r\nContent-Type: text/plain; charset=utf-8\r\nCache-Control: no-store\r\n",
    b"The web console is at /ui/\n",
)


class BrowserRedirect:
    """Middleware that redirects a request for ``/`` as a page, before it needs authorization."""

    def process_request(self, req: falcon.Request, resp: falcon.Response) -> None:
        wants_page = req.path == "/" and "text/html" in req.env.get("HTTP_ACCEPT", "")
        if wants_page and req.method in {"GET", "HEAD"}:
            send(_REDIRECT, resp)
            resp.complete = True


def rejection_page(error: Problem) -> Response:
    """Return the page that a browser shows instead of the console."""
    text = f"anchor does not serve its console at this address: {error}.\n"
    return Response(error.status, b"Content-Type: text/plain; charset=utf-8\r\n", text.encode())


def redirect_to_console(_req: falcon.Request, resp: falcon.Response) -> None:
    """Add to ``/ui`` the slash that the page's relative URLs need."""
    send(_REDIRECT, resp)


def get_file(req: falcon.Request, resp: falcon.Response, path: str = "index.html") -> None:
    """Return one file of the console."""
    if path not in _FILES:
        raise not_found("the web console has no such file; open /ui/")
    etag, response = _FILES[path]
    if etag in req.env.get("HTTP_IF_NONE_MATCH", ""):
        response = Response(304, f"ETag: {etag}\r\n{_HEADERS}".encode(), b"")
    if req.scheme == "https" or "HTTP_SEC_FETCH_SITE" in req.env:
        # Browsers accept this header only in a secure context, and report it elsewhere.
        resp.set_header("Cross-Origin-Opener-Policy", "same-origin")
    send(response, resp)


def _load(file: Path) -> tuple[str, Response]:
    """Return a file's ETag and response."""
    content = interpreter.read_file(str(file))
    etag = f'"{hashlib.sha256(content).hexdigest()[:20]}"'
    headers = f"Content-Type: {_MEDIA_TYPES[file.suffix]}\r\nETag: {etag}\r\n{_HEADERS}"
    return etag, Response(200, headers.encode(), content)


# Read at the start, because the files may be deleted or upgraded while the node runs. A request's
# path is never resolved on the file system.
_FILES = {
    file.relative_to(_STATIC).as_posix(): _load(file)
    for file in map(Path, interpreter.files_below(str(_STATIC)))
    if file.suffix in _MEDIA_TYPES
}

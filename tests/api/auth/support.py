"""Lists an application's routes, and sends requests as a user."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from anchor.api.kv.single_key import METHODS

if TYPE_CHECKING:
    from anchor.api.router import RawRouter
    from tests.support.api.secured_app import SecuredApp
    from tests.support.api.serving import Client


def status_as(
    client: Client, user: str, request: str, body: str = "", *, via_falcon: bool = False
) -> int:
    """Send a request as a user and return the status. ``via_falcon`` avoids the fast path."""
    lines = [f"{request} HTTP/1.1", "Host: h", f"Content-Length: {len(body)}"]
    lines += [f"Authorization: Bearer {user}"] if user else []
    lines += ["TE: trailers"] if via_falcon else []
    return client.exchange("\r\n".join([*lines, "", body]).encode()).status


def router_of(app: SecuredApp) -> RawRouter:
    """Return the application's router."""
    return cast("RawRouter", app.client.app._router)


def routes(app: SecuredApp) -> dict[str, list[str]]:
    """Return all routes with their methods."""
    found = {path: list(endpoint) for path, endpoint in router_of(app).endpoints.items()}
    return found | {"/kv/{key}": METHODS.split(", ")}

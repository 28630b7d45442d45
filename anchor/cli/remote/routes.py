"""Calls the routes of the diagnostics."""

from __future__ import annotations

import os
import threading
from contextlib import ExitStack, contextmanager, suppress
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, urlencode

from anchor.client import Refused, internal
from anchor.client.http.connections import Request
from anchor.client.http.endpoints import host_and_port
from anchor.client.http.resolver import name_of
from anchor.client.http.responses import PARSE_ERRORS, json_object

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from anchor.client import Client
    from anchor.client.http.connections import Response


def fetch(client: Client, route: str, **parameters: str | bytes | int | None) -> Any:  # noqa: ANN401 - by route
    """Return the document of a route, from any endpoint. Parameters that are None are omitted.

    ``consistency`` is sent as a header. Raises ClientError.
    """
    consistency = parameters.pop("consistency", None)
    headers = {} if consistency is None else {"X-Consistency": str(consistency)}
    given = {
        name: os.fsencode(value) if isinstance(value, str) else value
        for name, value in parameters.items()
        if value is not None
    }
    query = urlencode(given, quote_via=quote)
    request = Request("GET", f"{route}?{query}" if query else route, headers=headers)
    return json_object(internal.call(client, request))


def fetch_from(client: Client, endpoint: str, path: str, seconds: float) -> Response:
    """Return one node's response, which needs no leader, without retries. Raises ClientError."""
    request = Request("GET", path, headers={"X-Consistency": "stale"})
    return internal.send_once(client, endpoint, request, seconds)


def await_lookup(client: Client, *endpoints: str) -> None:
    """Wait until DNS has answered for one of the endpoints, within the client's timeout.

    A request with a shorter timeout can follow, which a slow lookup would otherwise use up.
    """
    answered, seconds = threading.Event(), []
    with ExitStack() as lookups:
        for endpoint in endpoints:
            with suppress(ValueError):  # the request reports an invalid address
                name = name_of(*host_and_port(endpoint))
                seconds.append(lookups.enter_context(name.look_up(answered.set, client.timeout)))
        answered.wait(min(seconds, default=0))


def run_all(tasks: Iterable[Callable[[], None]]) -> None:
    """Run tasks at once. They are daemon threads, so that Ctrl-C does not wait for a hung node."""
    threads = [threading.Thread(target=task, daemon=True) for task in tasks]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


@contextmanager
def reading(route: str) -> Iterator[None]:
    """Raise Refused if the block fails on a document of an unexpected shape."""
    try:
        yield
    except (*PARSE_ERRORS, IndexError):
        detail = f"unexpected response from {route}; is this the HTTP port of an anchor node?"
        raise Refused("not_anchor", detail, 200) from None

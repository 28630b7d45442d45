"""Like the ``requests`` target, but compares a node with frontend processes to one without.

A frontend passes single-key requests to the main process in batches, and hands over the whole
connection for any other request. Clients must not be able to tell the difference.
"""

from __future__ import annotations

from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING

from tests.api.server.both_parsers import fast_request, request
from tests.api.serving import FRONTEND_ENVIRON, serving
from tests.fuzzing.target import Target
from tests.fuzzing.targets.grpc_api import FullStatusServer
from tests.fuzzing.targets.requests import SEEDS, TOKENS, ServerPair

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

KEYS = fast_request("PUT", "k", b"value") + fast_request("GET", "k")
OTHER = request("GET", "/livez")


@contextmanager
def open_target(_recorded: Path | None = None) -> Iterator[Target]:
    """Yield the target, with extra seeds that move a connection between the processes."""
    moving = [KEYS + OTHER, OTHER + KEYS, OTHER + KEYS * 6 + OTHER + KEYS, KEYS * 20]
    with ExitStack() as servers:
        without_frontends = servers.enter_context(serving(kind=FullStatusServer))
        with_frontends = servers.enter_context(serving(FRONTEND_ENVIRON, FullStatusServer))
        yield Target(ServerPair(without_frontends, with_frontends).fuzz, [*SEEDS, *moving], TOKENS)

"""Streams a large response, such as a backup or an export, with the blocking client."""

from __future__ import annotations

import contextlib
import http.client
import time
from typing import TYPE_CHECKING

from anchor.client.connections import SILENCE_SECONDS, Answer, Broken, NotSent, Request
from anchor.client.core.responses import TryAgain, judge, more_telling
from anchor.client.core.retry import CONNECT_SECONDS, SHARE
from anchor.client.errors import ClientError, Unreachable
from anchor.client.sync_io import Download, why_it_broke

if TYPE_CHECKING:
    from anchor.client.client import Client

RETRY_SECONDS = 0.25


def open_download(client: Client, request: Request) -> Download:
    """Try the client's endpoints in order until one starts to respond. Raises ClientError."""
    began = time.monotonic()
    deadline, give_up = began + client.timeout, began + min(client.timeout, client.patience)
    last: ClientError | None = None
    while True:
        for endpoint in client.endpoints:
            left = max(0.001, deadline - time.monotonic())
            try:
                return _begin(client, endpoint, request, left)
            except NotSent as error:
                last = more_telling(last, Unreachable(str(error)))
            except TryAgain as again:
                last = more_telling(last, again.error)
                give_up = deadline
        if last is not None and time.monotonic() + RETRY_SECONDS >= give_up:
            raise last
        time.sleep(RETRY_SECONDS)


def _begin(client: Client, endpoint: str, request: Request, left: float) -> Download:
    """Request from one endpoint, leaving time for the others if there are any."""
    is_alone = len(client.endpoints) == 1
    connection = client.connect(endpoint, left if is_alone else min(left, CONNECT_SECONDS))
    deadline = time.monotonic() + (left if is_alone else SHARE * left)
    try:
        connection.send_request(request, deadline)
        if not is_alone and not connection.timed.hears_within(SILENCE_SECONDS):
            client.see_that_it_works(endpoint)
        response = connection.getresponse()
        if response.status != 200:  # raises the response's error
            judge(request, Answer(response.status, response.headers, response.read(1 << 16)))
        return Download(connection, response, client.timeout)
    except Broken as error:
        connection.close()
        raise TryAgain(Unreachable(str(error))) from None
    except TimeoutError:
        connection.close()
        raise TryAgain(Unreachable(f"{endpoint} did not respond in time")) from None
    except (OSError, http.client.HTTPException, ValueError) as error:
        connection.close()
        why = why_it_broke(error)
        raise TryAgain(Unreachable(f"{endpoint} dropped the connection: {why}")) from None
    except BaseException:
        with contextlib.suppress(OSError):
            connection.close()
        raise

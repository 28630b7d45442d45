"""Streams a large response, such as a backup or an export, with the blocking client."""

from __future__ import annotations

import contextlib
import http.client
import time
from typing import TYPE_CHECKING

from anchor.client.clock import clock
from anchor.client.connections import (
    SILENCE_SECONDS,
    ConnectionBroken,
    NotResolved,
    NotSent,
    Request,
    Response,
)
from anchor.client.core.backoff import MAX_BACKOFF_SECONDS, OVERLOAD_SECONDS, Delays
from anchor.client.core.resolver import LOOKUP_WAIT_SECONDS
from anchor.client.core.responses import TryAgain, check_response, is_overload, more_informative
from anchor.client.core.retry import ATTEMPT_FRACTION, CONNECT_SECONDS
from anchor.client.errors import ClientError, Unreachable
from anchor.client.sync_io import Download, describe_read_error

if TYPE_CHECKING:
    from anchor.client.client import Client

RETRY_SECONDS = 0.25


def open_download(client: Client, request: Request) -> Download:
    """Try the client's endpoints in order until one starts to respond. Raises ClientError."""
    deadline = clock() + client.timeout
    give_up_at = clock() + min(client.timeout, client.patience)
    last_error: ClientError | None = None
    paused_until = dict.fromkeys(client.endpoints, 0.0)
    delays, overload_delays = Delays(RETRY_SECONDS, MAX_BACKOFF_SECONDS), Delays(*OVERLOAD_SECONDS)
    while True:
        is_resolving = False
        for endpoint in [each for each, until in paused_until.items() if until <= clock()]:
            remaining = max(0.001, deadline - clock())
            try:
                return _start_download(client, endpoint, request, remaining)
            except NotSent as error:
                is_resolving |= isinstance(error, NotResolved)
                last_error = more_informative(last_error, error.to_unreachable())
            except TryAgain as retry:
                last_error = more_informative(last_error, retry.error)
                give_up_at, paused_until[endpoint] = deadline, clock() + retry.retry_after
                if is_overload(retry.error):
                    _pause(overload_delays, deadline, last_error)
        if is_resolving and clock() < deadline:
            continue
        if last_error is not None:
            _pause(delays, give_up_at, last_error)


def _pause(delays: Delays, deadline: float, error: ClientError) -> None:
    """Back off, or raise the error if too little time remains for another attempt."""
    if (remaining := deadline - clock()) <= RETRY_SECONDS:
        raise error
    time.sleep(min(delays.next(), remaining - RETRY_SECONDS / 2))


def _start_download(client: Client, endpoint: str, request: Request, remaining: float) -> Download:
    """Request from one endpoint, leaving time for the others if there are any."""
    is_only = len(client.endpoints) == 1
    connect_seconds = remaining if is_only else min(remaining, CONNECT_SECONDS)
    connection = client.connect(endpoint, connect_seconds, lookup_seconds=LOOKUP_WAIT_SECONDS)
    deadline = clock() + (remaining if is_only else ATTEMPT_FRACTION * remaining)
    try:
        connection.send_request(request, deadline)
        if not is_only and not connection.timed.wait_readable(SILENCE_SECONDS):
            client.ping(endpoint)
        response = connection.getresponse()
        if response.status != 200:  # raises the response's error
            with response:
                body = response.read(1 << 16)
            token = connection.token if response.status == 401 else None
            check_response(request, Response(response.status, response.headers, body, None, token))
        return Download(connection, response, client.timeout)
    except ConnectionBroken as error:
        connection.close()
        raise TryAgain(error.to_unreachable()) from None
    except TimeoutError:
        connection.close()
        raise TryAgain(Unreachable(f"{endpoint} did not respond in time")) from None
    except (OSError, http.client.HTTPException, ValueError) as error:
        connection.close()
        reason = describe_read_error(error)
        raise TryAgain(Unreachable(f"{endpoint} dropped the connection: {reason}")) from None
    except BaseException:
        with contextlib.suppress(OSError):
            connection.close()
        raise

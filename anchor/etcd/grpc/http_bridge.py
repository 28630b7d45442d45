"""Serves the HTTP/2 requests that are not gRPC, by passing them to the node's HTTP/1.1 server.

TLS negotiates the protocol before the first request. Browsers, curl and some gRPC clients all offer
both ``h2`` and ``http/1.1``, and only ``h2`` can serve all of them. Each such request gets its own
in-process HTTP/1.1 connection, with the client's address and certificate, so that routing,
authorization, limits and timeouts have one implementation. Both bodies are relayed in pieces, at
the speed of their reader. Resetting the stream closes that connection.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

import gevent

from anchor.etcd.errors import Code
from anchor.etcd.grpc.request_head import HTTP1_ONLY
from anchor.event_loop.internal_errors import report
from anchor.http2.frames import DATA, END_STREAM, NO_ERROR, frame, rst_stream

if TYPE_CHECKING:
    import socket
    from collections.abc import Iterator
    from io import BufferedReader

    from anchor.etcd.grpc.call import Call
    from anchor.etcd.grpc.flow_control import ReceiveFlowControl
    from anchor.etcd.grpc.request_body import BodyQueue
    from anchor.etcd.grpc.request_head import RequestHead
    from anchor.http2.headers import Headers


_UPLOAD_WINDOW = 128 << 10
_PIECE_BYTES = 32 << 10


def serve_http(
    connection: ReceiveFlowControl, call: Call, head: RequestHead, body: BodyQueue
) -> None:
    """Serve one request, on a greenlet that is killed if the stream closes."""
    has_body = body.has_unread or not call.remote_ended
    is_chunked = has_body and head.content_length is None
    request = head.http1 + (b"transfer-encoding: chunked\r\n\r\n" if is_chunked else b"\r\n")
    upload = None
    try:
        with connection.client.open_http1(request) as sock, sock.makefile("rb") as response:
            try:
                if has_body:
                    upload = gevent.spawn(_upload, connection, call, body, sock, chunked=is_chunked)
                _download(connection, call, response, is_head=request.startswith(b"HEAD "))
            finally:
                if upload is not None:
                    upload.kill(block=False)
    except OSError, EOFError:
        pass  # the HTTP server has aborted the response
    except Exception as error:  # noqa: BLE001 - a failed request must not affect others
        report("an HTTP/2 request", error)
    connection.finish(call, Code.INTERNAL)  # resets the stream unless the response is complete


def _upload(
    connection: ReceiveFlowControl,
    call: Call,
    body: BodyQueue,
    sock: socket.socket,
    *,
    chunked: bool,
) -> None:
    with suppress(OSError):  # the response may precede the end of the body
        while piece := body.take():
            if not call.is_closed:
                connection.open_window(call, _UPLOAD_WINDOW)
            sock.sendall(b"%x\r\n%b\r\n" % (len(piece), piece) if chunked else piece)
        if chunked and not call.is_closed:
            sock.sendall(b"0\r\n\r\n")


def _download(
    connection: ReceiveFlowControl, call: Call, response: BufferedReader, *, is_head: bool
) -> None:
    """Relay the response. Raises EOFError if it is truncated."""
    while True:
        status, fields = _read_head(response)
        if call.is_closed:
            return
        relayed = [field for field in fields if field[0] not in HTTP1_ONLY]
        connection.http.send_headers(call, [(b":status", status), *relayed])
        if not status.startswith(b"1"):  # interim responses precede the final one
            break
    if not (is_head or status in {b"204", b"304"}):  # RFC 9112 §6.3
        for piece in _read_body(response, dict(fields)):
            if not connection.send_data(call, piece):
                return
    if not call.is_closed:
        end = frame(DATA, END_STREAM, call.stream_id)
        connection.write(end if call.remote_ended else end + rst_stream(call.stream_id, NO_ERROR))
        connection.close_call(call)


def _read_line(response: BufferedReader) -> bytes:
    line = response.readline()
    if not line.endswith(b"\r\n"):
        raise EOFError
    return line[:-2]


def _read_head(response: BufferedReader) -> tuple[bytes, Headers]:
    status, fields = _read_line(response).split()[1], []
    while line := _read_line(response):
        name, _, value = line.partition(b":")
        fields.append((name.lower(), value.strip()))
    return status, fields


def _read_body(response: BufferedReader, fields: dict[bytes, bytes]) -> Iterator[bytes]:
    if b"transfer-encoding" not in fields:
        yield from _read_exactly(response, int(fields[b"content-length"]))
        return
    while size := int(_read_line(response), 16):
        yield from _read_exactly(response, size)
        _read_line(response)


def _read_exactly(response: BufferedReader, size: int) -> Iterator[bytes]:
    while size:
        piece = response.read1(min(size, _PIECE_BYTES))
        if not piece:
            raise EOFError
        size -= len(piece)
        yield piece

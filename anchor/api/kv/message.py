"""The ``X-Message`` header of the requests that Falcon serves."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.etcd_gateway import GatewayError
from anchor.api.http.responses import Problem
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.gateway import encode_error
from anchor.settings import decode_message
from anchor.system.request_trace import current_message

if TYPE_CHECKING:
    from collections.abc import Mapping

    import falcon


class MessageHeader:
    """Middleware that attaches the request's message to its writes, or rejects an invalid one."""

    def process_resource(
        self,
        req: falcon.Request,
        _resp: falcon.Response,
        _resource: object,
        params: Mapping[str, str],
    ) -> None:
        field = req.env.get("HTTP_X_MESSAGE")
        try:
            current_message.set(decode_message(field.encode("latin-1")) if field else "")
        except ValueError as error:
            detail = f"X-Message: {error}; nothing was done"
            if "call" in params:  # etcd's JSON gateway
                raise GatewayError(EtcdError(Code.INVALID_ARGUMENT, detail), encode_error) from None
            raise Problem(400, "bad_message", detail) from None

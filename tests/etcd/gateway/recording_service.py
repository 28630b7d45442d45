"""A stand-in for the services behind the JSON gateway."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from google.protobuf.message import Message

from anchor.etcd.errors import EtcdError
from anchor.etcd.methods import METHODS


class RecordingService:
    """A fake service that records requests and returns preset responses or an error."""

    def __init__(self) -> None:
        self.requests: list[Message] = []
        self.responses: list[Message] = []
        self.error: EtcdError | None = None

    def __getattr__(self, name: str) -> Callable[..., Any]:
        (streams,) = {call.is_streaming for call in METHODS.values() if call.name == name}
        return self._stream if streams else self._respond

    def _respond(self, request: Message) -> Message:
        self.requests.append(request)
        if self.error is not None:
            raise self.error
        return self.responses[0]

    def _stream(self, requests: Iterator[Message], send: Callable[[Message], None]) -> None:
        for request in requests:
            self.requests.append(request)
            if self.responses:
                send(self.responses.pop(0))
            elif self.error is not None:
                raise self.error

"""etcd's calls in JSON, as its gateway has them.

================  ==============================================
``paths.py``      which call is at which path
``decoding.py``   what is asked: JSON becomes a request
``encoding.py``   what is answered: an answer becomes JSON
``streaming.py``  a large response becomes JSON, in chunks
``errors.py``     how it fails
================  ==============================================

Numbers of 64 bits are written as text, since JavaScript would round them; bytes in base64; enums by
name. What is zero, false or empty is left out. Names are those of the definition; in requests they
may also be written ``likeThis``, numbers as numbers, and what nobody knows is passed over.

``google.protobuf.json_format`` can do this too, in three to five times the time.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeAlias

from anchor.etcd.gateway.decoding import (
    MAX_BODY_BYTES,
    MAX_MESSAGE_BYTES,
    request_of,
    requests_of,
    too_large,
)
from anchor.etcd.gateway.encoding import answer_of, result_of
from anchor.etcd.gateway.errors import end_of, http_status, refusal_of
from anchor.etcd.gateway.paths import PATHS, call_at
from anchor.etcd.gateway.streaming import stream_of

if TYPE_CHECKING:
    from google.protobuf.message import Message

AnyMessage: TypeAlias = "Message"
"""A request or an answer."""

__all__ = [
    "MAX_BODY_BYTES",
    "MAX_MESSAGE_BYTES",
    "PATHS",
    "AnyMessage",
    "answer_of",
    "call_at",
    "end_of",
    "http_status",
    "refusal_of",
    "request_of",
    "requests_of",
    "result_of",
    "stream_of",
    "too_large",
]

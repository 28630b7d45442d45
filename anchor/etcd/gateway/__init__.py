"""The JSON encoding of etcd's API, compatible with etcd's gRPC gateway.

64-bit integers are encoded as strings, because JavaScript would round them; bytes as base64; enums
by name. Fields that are zero, false or empty are omitted. Field names are those of the ``.proto``
file. Requests may also use ``camelCase`` names and JSON numbers, and unknown fields are ignored.

``google.protobuf.json_format`` does the same but takes three to five times as long.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from google.protobuf.message import Message

type AnyMessage = Message
"""A protobuf request or response."""

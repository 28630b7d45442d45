"""The message that a write may carry, and the ID of a run at its end.

``import``, ``del --prefix``, ``undo`` and ``revert`` append the line ``Anchor-Run: ID`` to the
message of each batch, so that ``undo --run`` can select their changes. ``/history`` returns the ID
in the field ``run``. A message too long to include the line is stored whole, and its hash serves as
the ID. Runs with the same such message are indistinguishable.
"""

from __future__ import annotations

import re
from urllib.parse import unquote_to_bytes

MAX_MESSAGE_BYTES = 1024
"""The limit on the message that a write may carry, in UTF-8."""


def check_message(message: str) -> str:
    """Return the message of a write unchanged. Raises ValueError if it is invalid."""
    try:
        size_bytes = len(message.encode())
    except UnicodeEncodeError:
        raise ValueError("the message is not valid UTF-8") from None
    if size_bytes > MAX_MESSAGE_BYTES:
        raise ValueError(
            f"the message has {size_bytes} bytes; shorten it to at most {MAX_MESSAGE_BYTES}"
        )
    return message


RUN_ID_DIGITS = 12
_RUN_TRAILER = re.compile(rf"\nAnchor-Run: ([0-9a-f]{{{RUN_ID_DIGITS}}})\Z")


def with_run(message: str, run_id: str) -> str:
    """Append the ID of a command's run to a message.

    As a part of the message, the ID is stored by every release that stores messages.
    """
    return f"{message}\nAnchor-Run: {run_id}"


def split_run(message: str) -> tuple[str, str]:
    """Return the text of a stored message, and the ID of its run or ""."""
    match = _RUN_TRAILER.search(message)
    return (message[: match.start()], match[1]) if match else (message, "")


def decode_message(field: bytes) -> str:
    """Return the message in a header or in gRPC metadata. Raises ValueError if it is invalid.

    The field is UTF-8 and may be percent-encoded. As in ``grpc-message``, a ``%`` that is not
    followed by two hexadecimal digits stands for itself.
    """
    try:
        return check_message(unquote_to_bytes(field).decode())
    except UnicodeDecodeError:
        raise ValueError(
            "the message is not valid UTF-8; percent-encode its UTF-8 bytes, and write % as %25"
        ) from None

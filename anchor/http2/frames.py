"""HTTP/2 constants, and the encoding and parsing of single frames. Sections refer to RFC 9113."""

from __future__ import annotations

import struct

# §6: frame types and flags.
DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS, PUSH_PROMISE, PING, GOAWAY = range(8)
WINDOW_UPDATE, CONTINUATION = 8, 9
END_STREAM, END_HEADERS, PADDED, HAS_PRIORITY = 0x1, 0x4, 0x8, 0x20
ACK = 0x1

# §7: error codes.
NO_ERROR, PROTOCOL_ERROR, INTERNAL_ERROR, FLOW_CONTROL_ERROR = range(4)
STREAM_CLOSED, FRAME_SIZE_ERROR, REFUSED_STREAM, CANCEL, COMPRESSION_ERROR = range(5, 10)
ENHANCE_YOUR_CALM, INADEQUATE_SECURITY = 11, 12

# §6.5.2: settings, and the values that apply until a SETTINGS frame changes them.
HEADER_TABLE_SIZE, ENABLE_PUSH, MAX_CONCURRENT_STREAMS = range(1, 4)
INITIAL_WINDOW_SIZE, MAX_FRAME_SIZE, MAX_HEADER_LIST_SIZE = range(4, 7)
DEFAULT_TABLE_BYTES = 4096
DEFAULT_WINDOW = 65_535
DEFAULT_FRAME_BYTES = 16_384

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"  # §3.4
MAX_UINT31 = 2**31 - 1  # the largest stream ID and the largest window
FRAME_HEADER = struct.Struct(">HBBBL")  # a 3-byte length, the type, the flags and the stream ID
parse_header = FRAME_HEADER.unpack_from
_UINT32 = struct.Struct(">L")
_SETTING = struct.Struct(">HL")


class ProtocolError(Exception):
    """The peer caused a connection error (§5.4.1). ``code`` is the error code for GOAWAY."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code = code


def frame(frame_type: int, flags: int, stream_id: int, payload: bytes | memoryview = b"") -> bytes:
    """Encode a frame."""
    size = len(payload)
    return FRAME_HEADER.pack(size >> 8, size & 0xFF, frame_type, flags, stream_id) + payload


def data_header(stream_id: int, size: int) -> bytes:
    """Encode the header of a DATA frame without flags. Its payload must follow."""
    return FRAME_HEADER.pack(size >> 8, size & 0xFF, DATA, 0, stream_id)


def rst_stream(stream_id: int, code: int) -> bytes:
    """Encode a RST_STREAM frame."""
    return frame(RST_STREAM, 0, stream_id, _UINT32.pack(code))


def window_update(stream_id: int, increment: int) -> bytes:
    """Encode a WINDOW_UPDATE frame. Stream 0 is the connection."""
    return frame(WINDOW_UPDATE, 0, stream_id, _UINT32.pack(increment))


def settings(values: dict[int, int]) -> bytes:
    """Encode a SETTINGS frame."""
    return frame(SETTINGS, 0, 0, b"".join(_SETTING.pack(*each) for each in values.items()))


def parse_settings(payload: bytes) -> dict[int, int]:
    """Return the last value of each setting. Raises ProtocolError for an invalid one (§6.5.2).

    For the header table size it returns the lowest value, which RFC 7541 §4.2 requires.
    """
    if len(payload) % _SETTING.size:
        raise ProtocolError(FRAME_SIZE_ERROR, "SETTINGS has an invalid length")
    values: dict[int, int] = {}
    for setting, value in _SETTING.iter_unpack(payload):
        if setting == INITIAL_WINDOW_SIZE and value > MAX_UINT31:
            raise ProtocolError(FLOW_CONTROL_ERROR, f"invalid initial window size {value}")
        if setting == ENABLE_PUSH and value > 1:
            raise ProtocolError(PROTOCOL_ERROR, f"invalid ENABLE_PUSH value {value}")
        if setting == MAX_FRAME_SIZE and not DEFAULT_FRAME_BYTES <= value < 2**24:
            raise ProtocolError(PROTOCOL_ERROR, f"invalid maximum frame size {value}")
        if setting != HEADER_TABLE_SIZE or value < values.get(setting, value + 1):
            values[setting] = value
    return values


def parse_uint31(payload: bytes) -> int:
    """Parse a 4-byte field without its reserved bit. Raises ProtocolError for another length."""
    if len(payload) != _UINT32.size:
        raise ProtocolError(FRAME_SIZE_ERROR, "a frame has an invalid length")
    return int(_UINT32.unpack(payload)[0]) & MAX_UINT31


def strip_padding(payload: bytes, fixed_bytes: int = 0) -> bytes:
    """Return the content of a frame that has the PADDED flag (§6.1).

    ``fixed_bytes`` is the size of the mandatory fields at the start of the content.
    """
    if len(payload) <= fixed_bytes:  # §4.2
        raise ProtocolError(FRAME_SIZE_ERROR, "a padded frame is too short")
    if payload[0] >= len(payload) - fixed_bytes:
        raise ProtocolError(PROTOCOL_ERROR, "the padding exceeds the frame")
    return payload[1 : len(payload) - payload[0]]

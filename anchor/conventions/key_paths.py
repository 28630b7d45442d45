"""Names a key in a request. The client and the fast command line share it, so it imports nothing.

A proxy may decode a path, merge its slashes and resolve its dot segments, so that the request
reaches another key. No proxy does that to a query. Nodes serve the path form faster, so only the
keys that are at risk go into the query.
"""

KEY_IN_QUERY = "/kv/?key="

_UNRESERVED = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._~/"
_ESCAPES = [chr(byte) if byte in _UNRESERVED else f"%{byte:02X}" for byte in range(256)]
_REWRITTEN_BYTES = bytes(range(32)) + b"\x7f%\\;?#"


def escape(text: bytes) -> str:
    """Percent-encode bytes for a path or a query."""
    if not text.rstrip(_UNRESERVED):
        return text.decode()
    return "".join(map(_ESCAPES.__getitem__, text))


def _is_normalized(key: bytes) -> bool:
    """Return whether a key stays the same if slashes are merged and dot segments resolved."""
    path = b"/" + key
    return b"//" not in path and b"/./" not in path + b"/" and b"/../" not in path + b"/"


def key_target(key: bytes, query: str = "") -> str:
    """Return the target of a request for a key. ``query`` has any other parameters."""
    has_special_bytes = len(key.translate(None, _REWRITTEN_BYTES)) < len(key)
    if has_special_bytes or key[-1:] in b"/" or not _is_normalized(key):
        return KEY_IN_QUERY + escape(key) + (query and f"&{query}")
    return "/kv/" + escape(key) + (query and f"?{query}")

"""The numbers that represent the names of members and clusters in etcd's API."""

from __future__ import annotations

from functools import lru_cache
from hashlib import blake2b


@lru_cache(maxsize=256)
def numeric_id(name: str) -> int:
    """Return a nonzero 64-bit ID."""
    return int.from_bytes(blake2b(name.encode(), digest_size=8).digest(), "big") or 1

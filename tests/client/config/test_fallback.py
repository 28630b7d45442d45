"""The size of a cache, which ``client.config`` and ``exec`` share."""

import pytest

from anchor.client.config.fallback import CacheFile
from anchor.conventions.files import MAX_FILE_BYTES


def test_a_large_file_that_is_no_cache_is_neither_loaded_nor_replaced(tmp_path):
    cache = CacheFile(tmp_path / "cache", [b"app/"], "keys")
    cache.path.touch(0o600)
    with cache.path.open("wb") as file:
        file.write(b'{"revision": 1, "log": "')
        file.truncate(MAX_FILE_BYTES + 1)
    for use in (cache.read, lambda: cache.write({}, revision=1)):
        with pytest.raises(OSError, match="more than 16 MiB; check that it is the right file"):
            use()
    assert cache.path.stat().st_size == MAX_FILE_BYTES + 1


@pytest.mark.parametrize("fields", [{}, {"probation": "{}"}], ids=["config", "exec"])
def test_a_real_cache_may_be_larger(tmp_path, fields):
    cache, values = CacheFile(tmp_path / "cache", [b"app/"], "keys"), {b"k": b"v" * MAX_FILE_BYTES}
    cache.write(values, revision=2**63, **fields)
    assert cache.read()[0] == values
    cache.write({}, revision=1)
    assert cache.read()[0] == {}

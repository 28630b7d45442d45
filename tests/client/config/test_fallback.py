"""The size of a cache, which ``client.config`` and ``exec`` share."""

import pytest

from anchor.client.config.fallback import CacheError, CacheFile
from anchor.conventions.files import MAX_FILE_BYTES


def test_a_large_file_that_is_no_cache_is_neither_loaded_nor_replaced(tmp_path):
    cache = CacheFile(tmp_path / "cache", [b"app/"], "keys")
    cache.path.touch(0o600)
    with cache.path.open("wb") as file:
        file.write(b'{"revision": 1, "log": "')
        file.truncate(MAX_FILE_BYTES + 1)
    with pytest.raises(OSError, match="more than 16 MiB; check that it is the right file"):
        cache.read()
    with pytest.raises(CacheError, match="is not a cache"):
        cache.write({}, revision=1)
    assert cache.path.stat().st_size == MAX_FILE_BYTES + 1


@pytest.mark.parametrize(
    "text", ["", "{}\n", "\0" * 80, '{"revision": 1, "prefixes": [', '{"prefixes": []}']
)
def test_an_empty_damaged_or_old_cache_is_replaced(tmp_path, text):
    cache = CacheFile(tmp_path / "cache", [b"app/"], "keys")
    cache.path.write_text(text)
    cache.write({b"k": b"v"}, revision=1)
    assert cache.read()[0] == {b"k": b"v"}


@pytest.mark.parametrize("fields", [{}, {"probation": "{}"}], ids=["config", "exec"])
def test_a_real_cache_may_be_larger(tmp_path, fields):
    cache, values = CacheFile(tmp_path / "cache", [b"app/"], "keys"), {b"k": b"v" * MAX_FILE_BYTES}
    cache.write(values, revision=2**63, **fields)
    assert cache.read()[0] == values
    cache.write({}, revision=1)
    assert cache.read()[0] == {}

"""The cache with a bound in bytes."""

from anchor.conventions.bounded_cache import BoundedCache


def test_a_full_cache_starts_again():
    cache, lengths = BoundedCache(100_000), []
    for key in range(120):
        assert cache.add(key, "value", 1500) == cache[key] == "value"
        lengths.append(len(cache))
    assert lengths == [*range(1, 51), *range(1, 51), *range(1, 21)]


def test_a_huge_entry_displaces_nothing():
    cache = BoundedCache(100_000)
    cache.add("small", 1, 10)
    assert cache.add("huge", 2, 99_000) == 2
    assert cache == {"small": 1}

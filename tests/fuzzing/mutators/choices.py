"""Reads decisions from bytes, so that any input is a scenario and similar inputs are similar.

This lets one byte-level mutator drive every kind of target.
"""

from __future__ import annotations

from collections.abc import Sequence


class Choices:
    """Reads decisions sequentially. After the end of the input, each is the first option."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._position = 0

    @property
    def has_more(self) -> bool:
        """Whether any unread bytes remain."""
        return self._position < len(self._data)

    def below(self, limit: int) -> int:
        """Return a number in ``range(limit)``, consuming as many bytes as the limit needs."""
        size = ((limit - 1).bit_length() + 7) // 8
        taken = self._data[self._position : self._position + size]
        self._position += size
        return int.from_bytes(taken, "big") % limit

    def one_of[T](self, options: Sequence[T]) -> T:
        """Return one of the options. Repeat an option to make it more likely."""
        return options[self.below(len(options))]

    def once_in(self, times: int) -> bool:
        """Return True for one in ``times`` inputs."""
        return self.below(times) == times - 1

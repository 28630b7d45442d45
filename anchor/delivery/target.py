"""What the reconciler needs from a destination, such as a file or the environment of a command."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.delivery.source import Input


class DeliveryError(Exception):
    """The keys cannot be rendered or applied. The message names the cause, and never a value."""


class NoKeysError(DeliveryError):
    """The prefixes are empty, as in a cluster that has lost its data."""


class CheckError(DeliveryError):
    """The content was not accepted, and the program has not loaded it."""


class StoppedError(DeliveryError):
    """This process was asked to stop during a change, which says nothing about the content."""


class Change(NamedTuple):
    """Content that a target does not have yet, or has not confirmed.

    ``digest`` identifies the content. ``apply`` installs it, and blocks until the program has
    accepted it. If that raises DeliveryError, the content may stay installed but unconfirmed.
    """

    digest: str
    apply: Callable[[], None]


class Target(Protocol):
    """A destination. Only the reconciler's thread calls it."""

    @property
    def has_content(self) -> bool:
        """Whether it has any content that the program can use."""

    def digest_for(self, keys: Input) -> str:
        """Return the digest of the content that these keys give. Raises DeliveryError."""

    def change_for(self, keys: Input) -> Change | None:
        """Return what is left to do for these keys, without any effect. Raises DeliveryError."""

    def revert(self) -> None:
        """Give the program the last confirmed content, if it has other. Raises DeliveryError."""

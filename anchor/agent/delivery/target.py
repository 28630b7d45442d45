"""What the reconciler needs from a destination, such as a file or the environment of a command."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.agent.delivery.source import Input

NOT_RUNNING = "the command is not running"


class DeliveryError(Exception):
    """The keys cannot be rendered or applied. The message names the cause, and never a value."""


class NoKeysError(DeliveryError):
    """The prefixes are empty, as in a cluster that has lost its data."""


class CheckError(DeliveryError):
    """The content was not accepted, and the program has not loaded it."""


class StoppedError(DeliveryError):
    """This process was asked to stop during a change, which says nothing about the content."""

    def __init__(self, message: str = "stopped during a change") -> None:
        super().__init__(message)


class Target(Protocol):
    """A destination. Only the reconciler's thread calls it."""

    @property
    def has_content(self) -> bool:
        """Whether it has any content that the program can use."""

    def digest_for(self, keys: Input) -> str:
        """Return the digest of the content that these keys give. Raises DeliveryError."""

    def change_for(self, keys: Input) -> Callable[[], None] | None:
        """Return what is left to do for these keys, without any effect. Raises DeliveryError.

        The result installs the content, and blocks until the program has accepted it. If it raises
        DeliveryError, the content may stay installed but unconfirmed.
        """

    def revert(self) -> None:
        """Return to the last confirmed content. Raises DeliveryError for as long as that fails too.

        Once this process is stopping, it runs no command.
        """

"""Reports a write that has failed, and finds out its outcome if the response was lost."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.client import ClientError
from anchor.conventions.effects import Effect
from anchor.tui.canvas import Style

if TYPE_CHECKING:
    from anchor.client import Entry
    from anchor.tui.views.context import ViewContext


def may_have_happened(result: object) -> bool:
    """Return whether a task's result is an error that leaves open what the write did."""
    return isinstance(result, ClientError) and result.effect is not Effect.NONE


def find_out(context: ViewContext, key: bytes, value: bytes | None) -> None:
    """Read a key, and show whether it has the ``value`` that was sent. None is a deletion."""
    doubt = Effect.UNKNOWN.phrase().capitalize()
    wanted = "is deleted" if value is None else "has the new value"
    name = key.decode(errors="backslashreplace")

    def on_done(result: Entry | Exception | None) -> None:
        if isinstance(result, Exception):
            context.notify(f"{doubt}, and the key cannot be read: {result}", Style.BAD)
        elif (None if result is None else result.value) == value:
            context.notify(f"The response was lost, but {name} {wanted}", Style.GOOD)
        else:
            context.notify(f"{doubt}, but {name} does not show it so far", Style.BAD)

    context.notify(f"{doubt}; checking…", Style.WARN)
    context.tasks.run("outcome", lambda client: client.entry(key), on_done)

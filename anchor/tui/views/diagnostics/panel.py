"""What all diagnostics share: fetching a route while it is visible, errors and scrolling."""

from __future__ import annotations

import base64
import math
from typing import TYPE_CHECKING, Any, TypeAlias

from anchor.client import Refused
from anchor.client.core.responses import PARSE_ERRORS, UPGRADING
from anchor.tui.widgets.canvas import Style
from anchor.tui.widgets.cursor import SCROLL_STEPS
from anchor.tui.widgets.page import Page

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.tui.model.client import DashboardClient
    from anchor.tui.views.context import Hint, ViewContext
    from anchor.tui.widgets.canvas import Canvas

Document: TypeAlias = dict[str, Any]


class Panel:
    """A diagnostic. A subclass implements ``request`` and ``render``."""

    name = ""
    reload_seconds = math.inf

    def __init__(self, context: ViewContext) -> None:
        self.context = context
        self.document: Document | None = None
        self.top = 0
        self.has_more_below = False
        self._error: Exception | None = None
        self._is_loading = False
        self._load_at = 0.0
        self._generation = 0  # tells a response to an earlier request from a current one

    def request(self) -> Callable[[DashboardClient], Document]:
        """Return the job that fetches the document in a background thread."""
        raise NotImplementedError

    def render(self, page: Page, document: Document) -> None:
        """Fill the page. A document of an unexpected shape may raise one of ``PARSE_ERRORS``."""
        raise NotImplementedError

    def refresh(self) -> None:
        """Reload before the next frame, unless a request is in progress."""
        self._load_at = 0.0

    def reset(self) -> None:
        """Drop the document and reload, because the request has changed."""
        self.document, self._error, self.top, self._load_at = None, None, 0, 0.0
        self._generation += 1

    def restore(self, document: Document | None) -> None:
        """Show a document that is already known, instead of loading one."""
        self.reset()
        if document is not None:
            self.document, self._load_at = document, math.inf

    def press(self, key: str) -> bool:
        self.top = max(0, self.top + SCROLL_STEPS.get(key, 0))
        return key in SCROLL_STEPS

    def click(self, y: int) -> None:
        """Handle a click on a row of the canvas."""

    def hints(self) -> list[Hint]:
        return []

    def draw(self, canvas: Canvas) -> None:
        """Draw the visible part of the page."""
        page = self._page(canvas.width)
        self.place_cursor(page, canvas.height)
        self.top = max(0, min(self.top, len(page.rows) - canvas.height))
        self.has_more_below = self.top + canvas.height < len(page.rows)
        canvas.paste(page.rows[self.top :])

    def place_cursor(self, page: Page, height: int) -> None:
        """Highlight the selected row and scroll to it, if the panel has a cursor."""

    def _page(self, width: int) -> Page:
        is_paused = self.context.model.is_paused
        if not is_paused:
            self._load()
        page = Page(width)
        if self._error is not None:
            page.text(describe_error(self.name, self._error), Style.WARN)
            page.text("r tries again", Style.FAINT)
        elif self.document is None:
            page.text("Paused; p resumes" if is_paused else "reading…", Style.FAINT)
        else:
            try:
                self.render(page, self.document)
            except (*PARSE_ERRORS, IndexError):
                page = Page(width)
                page.text(f"The node's response to /{self.name} has an unknown format", Style.WARN)
        return page

    def _load(self) -> None:
        if self._is_loading or self.context.model.now < self._load_at:
            return
        self._is_loading, generation = True, self._generation

        def on_done(result: Document | Exception) -> None:
            self._is_loading = False
            if generation != self._generation:
                return
            self._error = result if isinstance(result, Exception) else None
            self.document = None if isinstance(result, Exception) else result
            # The node logs every denial, so only the user repeats a request that was denied.
            is_denied = isinstance(result, Refused) and result.status in {401, 403}
            self._load_at = math.inf if is_denied else self.context.model.now + self.reload_seconds

        self.context.tasks.run(self.name, self.request(), on_done)


def describe_error(name: str, error: Exception) -> str:
    """Return why a diagnostic is unavailable, and what to do about it."""
    if isinstance(error, Refused) and (error.code == UPGRADING or error.status == 404):
        return f"This cluster's version has no {name}; upgrade the nodes"
    if isinstance(error, Refused) and error.status in {401, 403}:
        return f"Access denied: {error.detail}. Ask for the permission, or use another --token-file"
    return f"{name} failed: {error}"


def bytes_of(fields: Document, name: str) -> bytes:
    """Return a key or prefix, which is in base64 if the field ``NAME_encoding`` says so."""
    text: str = fields[name]
    return base64.b64decode(text) if fields.get(f"{name}_encoding") == "base64" else text.encode()


def text_of(fields: Document, name: str) -> str:
    """Return a key or prefix as text."""
    return bytes_of(fields, name).decode(errors="backslashreplace")


def client_of(row: Document) -> str:
    """Return the user and the address of a client, as far as the caller may see them."""
    return " at ".join(filter(None, (row.get("user"), row.get("client"))))


def note_missing(page: Page, document: Document) -> None:
    """Name the members whose figures are missing."""
    for member in document["missing"]:
        page.text(f"Without {member['id']}: {member.get('detail') or member['error']}", Style.WARN)

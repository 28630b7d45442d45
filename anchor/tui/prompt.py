"""The command prompt, with history and Tab completion."""

from __future__ import annotations

import re
import shlex
from os.path import commonprefix
from typing import TYPE_CHECKING

from anchor.tui.commands import COMMANDS
from anchor.tui.paste import Paste
from anchor.tui.widgets import LineInput

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.client import KeyPage
    from anchor.tui.canvas import Canvas
    from anchor.tui.model.client import DashboardClient
    from anchor.tui.views.context import ViewContext

HISTORY_LINES = 200
COMPLETED_KEYS = 100
_SUGGESTIONS = "get KEY  put KEY VALUE  ls  doctor  transfer  help (lists all)  Tab completes"
_KEY_COMMANDS = ("get", "put", "del", "ls", "du", "bench")
_MEMBER_COMMANDS = ("member remove", "transfer")
_BEFORE_VALUE = re.compile(r""" *put +(?:[^\s'"\\]|'[^']*'|"[^"\\]*")+ +""")


class Prompt:
    """Edits a command line and runs it on Enter. A line that is not run stays in the history."""

    def __init__(self, context: ViewContext, run: Callable[[str], None]) -> None:
        self._context = context
        self._run = run
        self._line = LineInput()
        self._history: list[str] = []
        self._back = 0  # the position in the history, counted from the end
        self._draft = ""  # the line that was being typed before the history was opened
        self._choices = ""
        self.is_open = False

    @property
    def has_text(self) -> bool:
        """Whether it is open, and something has been typed."""
        return self.is_open and bool(self._line.text.strip())

    def open(self, text: str = "") -> None:
        """Open the prompt with this line."""
        self.is_open = True
        self._line = LineInput(text)
        self._back = 0
        self._choices = ""

    def press(self, key: str) -> None:
        self._choices = ""
        if key == "esc" or (key == "backspace" and not self._line.text):
            if self.has_text:
                self._context.notify("Not run. To get the line back, press : and Up")
            self._close()
        elif key == "enter":
            self._enter(self._line.text)
        elif isinstance(key, Paste):
            self._paste(key)
        elif key in {"up", "down"}:
            self._recall(1 if key == "up" else -1)
        elif key == "tab":
            self._complete()
        else:
            self._line.press(key)

    def draw(self, canvas: Canvas) -> None:
        """Draw the prompt in the last row, and any completions or suggestions above it."""
        row = canvas.height - 1
        canvas.part(0, row, canvas.width, 1).clear()
        self._line.draw(canvas, row, ":")
        if above := self._choices or ("" if self._line.text else _SUGGESTIONS):
            canvas.part(0, row - 1, canvas.width, 1).clear()
            canvas.put(1, row - 1, above)

    def _paste(self, pasted: Paste) -> None:
        """Insert text. As the whole value of ``put``, it is quoted, and so stored as it is."""
        line = self._line
        is_value = line.cursor == len(line.text) and _BEFORE_VALUE.fullmatch(line.text)
        if is_value and not pasted.may_be_typed:
            line.replace(line.text + shlex.quote(pasted.text))
        else:
            line.press(pasted)

    def _enter(self, text: str) -> None:
        self._close()
        self._run(text)

    def _close(self) -> None:
        self.is_open = False
        for text in (self._draft if self._back else "", self._line.text):
            if text.strip() and text not in self._history[-1:]:
                self._history = [*self._history, text][-HISTORY_LINES:]

    def _recall(self, step: int) -> None:
        if not self._back:
            self._draft = self._line.text
        self._back = max(0, min(len(self._history), self._back + step))
        self._line.replace(self._history[-self._back] if self._back else self._draft)

    def _complete(self) -> None:
        text = self._line.text
        command = next((name for name in COMMANDS if text.startswith(f"{name} ")), None)
        if command is None:
            self._offer(text, [f"{name} " for name in COMMANDS])
            return
        typed = text.removeprefix(f"{command} ")
        if command in _MEMBER_COMMANDS:
            ids = [member.id for member in self._context.model.cluster.members]
            self._offer(text, [f"{command} {member_id}" for member_id in ids])
        elif command in _KEY_COMMANDS and " " not in typed:
            self._complete_key(command, typed)

    def _complete_key(self, command: str, typed: str) -> None:
        text = self._line.text

        def read(client: DashboardClient) -> KeyPage:
            return client.browse(typed.encode(errors="surrogateescape"), limit=COMPLETED_KEYS)

        def on_done(page: KeyPage | Exception) -> None:
            if isinstance(page, Exception) or text != self._line.text or not self.is_open:
                return
            keys = [entry.key.decode(errors="surrogateescape") for entry in page.entries]
            self._offer(text, [f"{command} {shlex.quote(key)}" for key in keys])

        self._context.tasks.run("completion", read, on_done, latest=True)

    def _offer(self, text: str, lines: Iterable[str]) -> None:
        """Extend the line to the common prefix of its completions, and list them if several."""
        matches = [line for line in lines if line.startswith(text)]
        if not matches:
            return
        self._line.replace(commonprefix(matches))  # noqa: RUF071 - not paths
        if len(matches) > 1:
            self._choices = "  ".join(line.split()[-1] for line in matches)

"""Key names: a printable character, or a word such as ``enter``, ``up`` or ``ctrl-u``."""

from __future__ import annotations

from asciimatics.screen import Screen

_NAMES = {
    Screen.KEY_ESCAPE: "esc",
    Screen.KEY_TAB: "tab",
    Screen.KEY_BACK_TAB: "backtab",
    Screen.KEY_BACK: "backspace",
    Screen.KEY_DELETE: "delete",
    Screen.KEY_UP: "up",
    Screen.KEY_DOWN: "down",
    Screen.KEY_LEFT: "left",
    Screen.KEY_RIGHT: "right",
    Screen.KEY_HOME: "home",
    Screen.KEY_END: "end",
    Screen.KEY_PAGE_UP: "pageup",
    Screen.KEY_PAGE_DOWN: "pagedown",
    **{getattr(Screen, f"KEY_F{number}"): f"f{number}" for number in range(1, 8)},
    8: "backspace",
    10: "enter",
    13: "enter",
    127: "backspace",
}


def key_name(code: int) -> str:
    """Return the name for an asciimatics key code, or "" if the dashboard does not use it."""
    if code in _NAMES:
        return _NAMES[code]
    if 0 < code < 27:
        return f"ctrl-{chr(code + 96)}"
    character = chr(code) if 0 <= code < 0x110000 else ""
    return character if character.isprintable() else ""

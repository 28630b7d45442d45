"""Changes settings in a TOML file, and leaves its comments and all else as they are."""

from __future__ import annotations

import json
import re
import tomllib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.cli.parse.actions import Setting

NEW = """\
# The settings of this node; `anchor.pyz help flags` has all there are. After a change:
# systemctl restart anchor
"""


def changed(text: str, changes: Mapping[str, Setting]) -> str:
    """Give the text with these settings."""
    wanted = {**settings_in(text), **changes}
    for name, value in changes.items():
        statement = re.compile(rf"^{name}[ \t]*=[ \t]*(\[[^\]]*\]|[^\n#]*[^\n# ])", re.MULTILINE)
        line = f"{name} = {_written(value)}"
        text, found = statement.subn(line.replace("\\", r"\\"), text, count=1)
        if not found:
            text = f"{text.rstrip()}\n{line}\n"
    try:
        is_right = settings_in(text) == wanted
    except ValueError:
        is_right = False
    # Written in a way that was not foreseen, such as port = \"\"\"7001\"\"\": all of it anew.
    return text if is_right else NEW + "".join(f"{k} = {_written(v)}\n" for k, v in wanted.items())


def settings_in(text: str) -> dict[str, Setting]:
    """Read them, by the names of their flags; raises ValueError for what is no TOML.

    A name that is there twice, in two spellings, counts as none: so nobody takes it for settled.
    """
    table = tomllib.loads(text.removeprefix("\ufeff"))
    names = [key.lower().replace("_", "-").removeprefix("anchor-") for key in table]
    return {
        name: value
        for name, value in zip(names, table.values(), strict=True)
        if names.count(name) == 1
    }


def differences(before: str, after: str) -> list[str]:
    """Say what another text changes, a line for each setting."""
    old, new = settings_in(before), settings_in(after)
    return [
        f"{name} = {_written(value)}" + (f", was {_written(old[name])}" if name in old else "")
        for name, value in new.items()
        if old.get(name) != value
    ]


def _written(value: Setting) -> str:
    """Write it as TOML does: JSON's words are the same, but for DEL."""
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")

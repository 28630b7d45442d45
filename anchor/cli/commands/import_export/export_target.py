"""Checks that the operand of ``export`` is meant as a file, and not as a key or a prefix."""

from __future__ import annotations

import errno
import json
import os
import re
import sys
from pathlib import Path

from anchor.cli.errors import print_error
from anchor.cli.parse.file_names import prefix_hint
from anchor.cli.streams import is_standard_output


def check_target(name: str, prefix: str | None) -> None:
    """Raise OSError if the name is a directory, or is in a directory that cannot hold it."""
    if is_standard_output(name):
        return
    path = Path(os.path.realpath(name))
    if path.is_dir():
        code, reason = errno.EISDIR, "this is a directory; name a file in it"
    elif not path.parent.is_dir():
        code, reason = errno.ENOENT, f"there is no directory {path.parent}"
    elif not Path(name).exists() and not os.access(path.parent, os.W_OK):
        code, reason = errno.EACCES, f"cannot create a file in {path.parent}"
    else:
        return
    raise OSError(code, reason if prefix is not None else f"{reason}; {prefix_hint(name)}", name)


class PrefixDetector:
    """Notices if an export of all keys goes to a new file that is named like some of the keys.

    A script may have used such a name for years, so it gets only a warning. On a terminal the
    export is canceled.
    """

    def __init__(self, name: str, prefix: str | None) -> None:
        self._name = name
        self._start = b'{"key":' + os.fsencode(json.dumps(name, ensure_ascii=False)[:-1])
        self._pattern = re.compile(re.escape(self._start) + b'["/:]')
        self._tail = b""
        self._is_active = (
            prefix is None and not is_standard_output(name) and not Path(name).exists()
        )

    def inspect(self, chunk: bytes) -> None:
        """Inspect the next part of the export. Raises OSError to cancel it."""
        if not self._is_active:
            return
        text = self._tail + chunk
        self._tail = text[-len(self._start) :]
        if match := self._pattern.search(text):
            self._is_active = False
            hint = prefix_hint(self._name + match[0][-1:].decode().strip('"'))
            reason = f"this names the output file, although keys start with it; {hint}"
            if sys.stderr.isatty():
                reason += "; to export all keys to this file, add --prefix ''"
                raise OSError(errno.EINVAL, reason, self._name)
            print_error(f"warning: exporting all keys to {self._name}: {reason}")

r"""Renders keys as JSON, YAML, TOML, variables, Java properties or the files of a directory.

Each format's own reader gets the exact values back, and so does ``import --prefix PREFIX`` with:

==============  ==============================================================================
``json``        ``--format json --flatten``
``yaml``        ``--format yaml --flatten``
``toml``        ``--format toml --flatten``
``properties``  ``--format properties``
``dir``         no option
``env``         ``--format env-expand``. The names return as variables. It may refuse a value
                with ``\r``, which only a shell and systemd read exactly.
==============  ==============================================================================

``docker-env`` is only for ``docker --env-file``. With ``--typed`` on both sides, a document
returns with the same meaning (:mod:`anchor.formats.typed`).
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import PurePath
from typing import TYPE_CHECKING

from anchor.formats.directory import write_directory
from anchor.formats.documents import is_json, write_json, write_toml, write_yaml
from anchor.formats.env_file import write_docker_env, write_dotenv, write_env
from anchor.formats.keys import RenderError
from anchor.formats.properties import write_properties
from anchor.formats.typed_values import as_text, without_placeholders

if TYPE_CHECKING:
    from anchor.formats.keys import Keys

TYPED_FORMATS = {"json": write_json, "yaml": write_yaml, "toml": write_toml}
DOTENV = "dotenv"  # env for an unknown reader; only a file's name selects it
VARIABLE_FORMATS = {"env": write_env, "docker-env": write_docker_env, DOTENV: write_dotenv}
_FLAT_FORMATS = {"properties": write_properties}
FORMATS = (*TYPED_FORMATS, "env", "docker-env", *_FLAT_FORMATS, "dir")

# These formats skip Consul's folders only if they cannot write them.
_FORMATS_WITH_FOLDERS = {"json", "yaml", "env", DOTENV, "properties"}

_SUFFIXES = {each: each for each in FORMATS if each != "dir"} | {"yml": "yaml", "env": DOTENV}


def format_of(path: str | os.PathLike[str]) -> str | None:
    """Return the format that a destination's name implies. A final slash means a directory."""
    if os.fspath(path).endswith("/"):
        return "dir"
    name = PurePath(path).name.lower()
    _, dot, suffix = name.rpartition(".")
    return (_SUFFIXES.get(suffix) if dot else None) or (DOTENV if name[:5] == ".env." else None)


def typed_hint(kind: str, keys: Keys) -> str | None:
    """Return a mention of ``--typed`` if the format would write a list as a string without it."""
    if kind in TYPED_FORMATS:
        for name, value in keys.keys.items():
            if value.startswith(b"[") and is_json(value.decode(errors="replace")):
                return (
                    f"the list in {keys.show(name)} is written as a string; --typed keeps it a list"
                )
    return None


def content_of(
    kind: str, keys: Keys, *, typed: bool = False, keep_case: bool = False
) -> bytes | dict[str, bytes]:
    """Return a file's content, or for ``dir`` the files by relative path. Raises RenderError."""
    if typed:
        keys = without_placeholders(keys) if kind in TYPED_FORMATS else as_text(keys)
    if kind in _FORMATS_WITH_FOLDERS:
        with suppress(RenderError):
            return _write(kind, keys, typed=typed, keep_case=keep_case)
    return _write(kind, keys.without_folders(), typed=typed, keep_case=keep_case)


def _write(kind: str, keys: Keys, *, typed: bool, keep_case: bool) -> bytes | dict[str, bytes]:
    if kind == "dir":
        return write_directory(keys)
    if kind in TYPED_FORMATS:
        lines = TYPED_FORMATS[kind](keys, typed=typed)
    elif kind in VARIABLE_FORMATS:
        lines = VARIABLE_FORMATS[kind](keys, keep_case=keep_case)
    else:
        lines = _FLAT_FORMATS[kind](keys)
    return "".join(f"{line}\n" for line in lines).encode()

"""Keeps decrypted secrets out of existing files that every user can read.

A replaced file keeps its mode, and ``--mode`` applies only to new files. So a secret goes into a
world-readable file only if ``--mode`` is world-readable too.

A template may ignore the secrets of its prefix, and a directory may have one in only some files. A
file therefore counts as secret if it changes when the secrets are replaced by another value.
"""

from __future__ import annotations

import stat
from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.agent.delivery.target import DeliveryError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.agent.delivery.files import Content
    from anchor.agent.delivery.source import Input

_PLACEHOLDER = b"not-the-secret"


def exposed_files(
    content: Content,
    keys: Input,
    render: Callable[[Input], Content],
    mode: int | None,
    modes_of: Callable[[Iterable[str]], list[int]],
) -> list[str]:
    """Return the names of the files that must not get this content. A single file's name is "".

    ``keys`` are still encrypted, and ``mode`` is ``--mode``. ``modes_of`` returns the present mode
    of each file, or 0 if there is none.
    """
    if not keys.encrypted_names or (mode or 0) & stat.S_IROTH:
        return []
    files = _by_name(content)
    modes = zip(files, modes_of(files), strict=True)
    if not (readable := [name for name, each in modes if each & stat.S_IROTH]):
        return []
    try:
        public = _by_name(render(_without_secrets(keys)))
    except DeliveryError:  # The template needs a real secret.
        return readable
    return [name for name in readable if files[name] != public.get(name)]


def _by_name(content: Content) -> dict[str, bytes]:
    return content if isinstance(content, dict) else {"": content}


def _without_secrets(keys: Input) -> Input:
    prefixes = {prefix: dict(values) for prefix, values in keys.prefixes.items()}
    for name in keys.encrypted_names:
        prefixes[keys.key_of(name).removesuffix(name)][name] = _PLACEHOLDER
    return replace(keys, prefixes=prefixes, is_past=True)  # Past keys cause no warnings.

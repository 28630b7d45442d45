"""Chooses among the documents of one YAML or properties file, and combines them as Spring does."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

from anchor.conventions.text import counted, printable
from anchor.formats.text import ImportFormatError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

CONDITION = re.compile(r"spring\.(config\.activate\.[\w-]+|profiles)(\[\d+\])?")
"""The names with which a document says when it applies."""

_MAX_LISTED = 30


class Document(NamedTuple):
    """Where a document starts, and the profiles to which it applies."""

    line: int
    profiles: Sequence[str]


def check_has_documents(kind: str, wanted: str) -> None:
    """Raise ImportFormatError if ``--documents`` is given for a format that has none."""
    if wanted and kind not in {"yaml", "properties"}:
        raise ImportFormatError(
            f"--documents applies to YAML and Java properties, but the file was read as {kind}; "
            "omit it, or pass --format yaml or --format properties"
        )


def choose(documents: Sequence[Document], wanted: str) -> list[int]:
    """Return the indexes that ``--documents`` names, in file order. Raises ImportFormatError."""
    numbers = {str(index + 1): index for index in range(len(documents))}
    if wanted == "all" or (not wanted and len(documents) <= 1):
        return list(numbers.values())
    names = {name.strip() for name in wanted.split(",")}
    if names <= numbers.keys():
        return sorted(numbers[name] for name in names)
    listed = [
        f"{number} (line {line}, "
        + (f"profile {printable(', '.join(profiles), 60)})" if profiles else "no profile)")
        for number, (line, profiles) in enumerate(documents[:_MAX_LISTED], 1)
    ]
    if len(documents) > _MAX_LISTED:
        listed.append("...")
    missing = printable(min(names - numbers.keys()), 40)
    fault = f"there is no document {missing!r}; " if wanted else ""
    raise ImportFormatError(
        f"{fault}the file has {counted(len(documents), 'document')}: {', '.join(listed)}; choose "
        "by number, as in --documents 1,2, or pass --documents all; later ones override"
    )


def override[Key, Value](
    documents: Iterable[Mapping[Key, Value]], dotted: Callable[[Key], str] = str
) -> dict[Key, Value]:
    """Combine the keys of documents. A later list replaces all of ``name[0]``, ``name[1]``, ...

    Keys for which ``dotted`` returns the same name are one setting, which keeps its first spelling.
    """
    settings: dict[str, dict[Key, Value]] = {}
    for keys in documents:
        later: dict[str, dict[Key, Value]] = {}
        for key, value in keys.items():
            setting = re.split(r"\[\d+\]", dotted(key), maxsplit=1)[0]
            later.setdefault(setting, {})[key] = value
        for setting, group in later.items():
            earlier = settings.get(setting, {})
            has_index = any("[" in dotted(key) for key in (*earlier, *group))
            is_scalar = len(earlier) == len(group) == 1 and not has_index
            settings[setting] = dict.fromkeys(earlier, *group.values()) if is_scalar else group
    return {key: value for group in settings.values() for key, value in group.items()}

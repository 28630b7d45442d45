"""Searches the manual's sections, for ``help`` with words that name no page or subcommand."""

from __future__ import annotations

import math
import re
from typing import TYPE_CHECKING

from anchor.cli.usage import manual

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.cli.usage.manual import Section

MAX_RESULTS = 6
_HEADING_SCORE = 3.0  # as much as about 20 mentions in the text
_TASK_PAGE_FACTOR = 1.5  # A task page comes before the reference and the release notes.
_SUBCOMMAND_FACTOR = 0.5  # That page repeats every --help, so it mentions almost any word.
_ENDING = re.compile(r"(?<=\w{4})(?:ing|ed|es|e|s)$|(?<=\w{3})s$")


def search(query: str) -> list[Section]:
    """Return the best sections that contain every word of the query, in any inflection."""
    stems = [_ENDING.sub("", word) for word in re.findall(r"[^\W_]+", query.lower())]
    patterns = [re.compile(rf"(?<![^\W_]){stem}", re.IGNORECASE) for stem in stems]
    scores = {
        section: score
        for name in manual.pages()
        for section in manual.sections(name)
        if (score := _score(section, patterns))
    }
    return sorted(scores, key=scores.__getitem__, reverse=True)[:MAX_RESULTS]


def _score(section: Section, patterns: Sequence[re.Pattern[str]]) -> float:
    """Return how well a section matches, or 0 if it lacks a word."""
    score = 0.0
    for pattern in patterns:
        mentions = len(pattern.findall(section.markdown))
        if not mentions:
            return 0.0
        score += math.log1p(mentions) + (_HEADING_SCORE if pattern.search(section.heading) else 0)
    if section.page == "reference-commands":
        return score * _SUBCOMMAND_FACTOR
    is_task_page = not section.page.startswith(("reference-", "releases"))
    return score * _TASK_PAGE_FACTOR if is_task_page else score


def format_results(found: Sequence[Section], program: str) -> str:
    """Return each section's heading, and below it the command that opens the section."""
    entries = (
        f"{each.heading}\n    {program} help {each.page} {each.fragment}".rstrip() for each in found
    )
    return "\n".join(("These sections of the manual match best:\n", *entries))

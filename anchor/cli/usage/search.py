"""Searches the manual's sections, for ``help`` with words that name no page or subcommand.

The query may be a few words or a whole question. Each of its terms stands for its inflections and
its synonyms. A section scores for each term that it has, and more for one that few sections have.
"""

from __future__ import annotations

import math
import re
from typing import TYPE_CHECKING

from anchor.cli.usage import manual

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.cli.usage.manual import Section

MAX_RESULTS = 6
SYNONYMS = {  # what a newcomer may type, and the manual's words for it
    "canary": ("rollout",),
    "election": ("elect",),
    "forgot": ("lost",),
    "forgotten": ("lost",),
    "golang": ("go",),
    "javascript": ("node.js",),
    "move": ("rename",),
    "mtls": ("mutual tls",),
    "nodejs": ("node.js",),
    "python version": ("cpython",),
    "rbac": ("permission",),
    "reverse proxy": ("nginx", "haproxy", "load balancer"),
    "roll back": ("undo",),
    "rollback": ("undo",),
    "single node": ("one node",),
    "sso": ("single sign-on",),
    "typescript": ("node.js",),
}
_HEADING_SCORE = 3.0  # as much as about 20 mentions in the text
_PAGE_SCORE = 1.0  # for a section of the page that is named after the term
_TASK_PAGE_FACTOR = 1.5  # A task page comes before the reference.
_SUBCOMMAND_FACTOR = 0.5  # That page repeats every --help, so it mentions almost any word.
_MIN_PREFIX_LENGTH = 4  # A shorter word must match whole: "log" is not "login".
_ENDING = re.compile(r"(?<=\w{4})(?:ing|ed|ies|es|e|s|y)$|(?<=\w{3})s$")
_TERM = re.compile(rf"\b(?:{'|'.join(SYNONYMS)})\b|[^\W_]+(?:\.[^\W_]+)*")
_FILLER = re.compile(
    r"an?|anchor|are|as|been|can|do|does|for|from|has|have|how|i|in|is|its?|my|of|on|or|s|the|to"
    r"|use|what|where|with"
)


def search(query: str) -> list[Section]:
    """Return the sections that match best, without those of the release notes."""
    names = (name for name in manual.pages() if name != "releases")
    sections = [section for name in names for section in manual.sections(name)]
    terms = dict.fromkeys(_TERM.findall(query.lower()))
    scores: dict[Section, list[float]] = {}
    for pattern in (_pattern_of(term) for term in terms if not _FILLER.fullmatch(term)):
        found = {each: score for each in sections if (score := _score(each, pattern))}
        if not found:
            continue
        rarity = math.log(len(sections) / len(found))
        for section, score in found.items():
            scores.setdefault(section, []).append(score * rarity)

    def rank(section: Section) -> float:
        return sum(scores[section]) * len(scores[section]) * _factor_of(section.page)

    return sorted(scores, key=rank, reverse=True)[:MAX_RESULTS]


def _pattern_of(term: str) -> re.Pattern[str]:
    """Return a pattern for the term and its synonyms, in any inflection."""
    stems = (_ENDING.sub("", each) for each in (term, *SYNONYMS.get(term, ())))
    choices = (
        r"\s+".join(map(re.escape, stem.split()))
        + (r"s?(?![^\W_])" if len(stem) < _MIN_PREFIX_LENGTH else "")
        for stem in stems
    )
    return re.compile(rf"(?<![^\W_])(?:{'|'.join(choices)})", re.IGNORECASE)


def _score(section: Section, pattern: re.Pattern[str]) -> float:
    """Return how prominent a term is in a section, or 0 if it is absent."""
    mentions = len(pattern.findall(section.markdown))
    if not mentions:
        return 0.0
    heading_score = _HEADING_SCORE if pattern.search(section.heading) else 0.0
    page_score = _PAGE_SCORE if pattern.match(section.page) else 0.0
    return math.log1p(mentions) + heading_score + page_score


def _factor_of(page: str) -> float:
    if page == "reference-commands":
        return _SUBCOMMAND_FACTOR
    return 1.0 if page.startswith("reference-") else _TASK_PAGE_FACTOR


def format_results(found: Sequence[Section], program: str) -> str:
    """Return each section's heading, and below it the command that opens the section."""
    entries = (
        f"{each.heading}\n    {program} help {each.page} {each.fragment}".rstrip() for each in found
    )
    return "\n".join(("These sections of the manual match best:\n", *entries))

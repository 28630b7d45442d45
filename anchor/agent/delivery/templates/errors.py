"""Describes the failure of a template without any value, because a value may be a secret.

Python and Jinja2 quote operands in their messages, so only those known to have none are passed on.
A name is shown only if the template spells it out: the one in ``keys[keys.password]`` is a value.
"""

from __future__ import annotations

import re
import traceback
from typing import TYPE_CHECKING

import jinja2
from jinja2 import nodes

from anchor.agent.delivery.target import DeliveryError
from anchor.conventions.text import printable
from anchor.formats.keys import RenderError

if TYPE_CHECKING:
    from pathlib import Path

KEY_EXAMPLES = "{{ keys.port }} or {{ keys['db/host'] }}"

_GO_ACTION = re.compile(r"""\{\{-?\s*([.$]|/\*|(range|if|with)\s|\w+\s+["`.$])""")


class Literals:
    """The names and constants in the expressions of a template and of its included files."""

    def __init__(self) -> None:
        self._texts: set[str] = set()

    def add(self, tree: nodes.Template) -> None:
        """Record those of a file. A constant may have several, as in ``sort(attribute='a.b')``."""
        self._texts.update(each.attr for each in tree.find_all(nodes.Getattr))
        self._texts.update(each.name for each in tree.find_all(nodes.Filter))
        self._texts.update(each.name for each in tree.find_all(nodes.Test))
        for text in (str(each.value) for each in tree.find_all(nodes.Const)):
            self._texts.update((text, *re.split(r"[.,\s]", text)))

    def shown(self, name: object) -> str:
        """Return a name for a message, or a placeholder if it may come from a value."""
        return str(name) if str(name) in self._texts else "(a computed name)"


def describe(error: Exception, path: Path, literals: Literals) -> str:
    """Return the file, the line and the reason of a failure."""
    place = f"the template {path}"
    for frame, line in traceback.walk_tb(error.__traceback__):
        if "__jinja_exception__" in frame.f_globals:
            place = f"{frame.f_code.co_filename}, line {line}"
    if isinstance(error, jinja2.TemplateSyntaxError):
        place, reason = f"{error.filename or path}, line {error.lineno}", _syntax_reason(error)
    else:
        reason = _reason(error, literals)
    return printable(f"{place}: {reason}", 1000)


def _syntax_reason(error: jinja2.TemplateSyntaxError) -> str:
    lines = (error.source or "").split("\n")[error.lineno - 1 : error.lineno]
    if any(map(_GO_ACTION.search, lines)):
        return (
            "this looks like a Go template, but sync uses Jinja2; "
            f"write a key as {KEY_EXAMPLES}, and see 'help delivery'"
        )
    return error.message or "the syntax is invalid"


def _reason(error: Exception, literals: Literals) -> str:
    if isinstance(error, DeliveryError | RenderError | jinja2.UndefinedError | ZeroDivisionError):
        return str(error)
    if isinstance(error, jinja2.TemplateNotFound):
        name = " or ".join(
            literals.shown(each) for each in error.templates if isinstance(each, str)
        )
        return f"there is no template {name} in the directory of the main template"
    if unknown := re.fullmatch(r"No (filter|test) named '(\w+)'( found)?\.", _message_of(error)):
        return f"there is no {unknown[1]} {literals.shown(unknown[2])}"
    advice = "check it and the values that it uses"
    if isinstance(error, TypeError):
        advice = "check its arguments, and convert text with int, float or from_json"
    return f"the expression failed with {type(error).__name__}; {advice}"


def _message_of(error: Exception) -> str:
    return str(error) if isinstance(error, jinja2.TemplateRuntimeError) else ""

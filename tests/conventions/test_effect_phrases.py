"""No code states a request's effect by hand, or decides by the text of one of anchor's errors."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

SOURCE = Path(__file__).resolve().parents[2] / "anchor"
PACKAGES = (
    "agent",
    "api",
    "cli",
    "client",
    "formats",
    "etcd",
    "node",
    "replica",
    "tui",
)

PHRASE = re.compile(
    r"nothing (\w+ ){0,3}(was|has been) \w+|did nothing|had no effect|outcome is unknown"
    r"|may (or may not )?have (happened|been (applied|made|written))"
    r"|(write|request|transaction|change|others) (was|were) (not |already )?applied",
    re.IGNORECASE,
)
MESSAGE = re.compile(
    r"str\((\w*(error|failure|problem)|reason|.*\.get\('detail'\))\)(\.lower\(\))?"
    r"|(\w+\.)?detail|reason|(error|failure|problem)\.(reason|text|message)|\w+\['detail'\]"
)
METHODS = {"startswith", "endswith", "replace", "find", "search", "match", "fullmatch", "sub"}
METHODS |= {"partition", "rpartition", "split", "index"}
SCRIPT_MATCH = re.compile(
    r"(error|failure|problem)\??\.(message|detail|reason)"
    r"(\??\.(includes|startsWith|endsWith|match|replace|indexOf)\(| [=!]== )"
    r"|\.test\((error|failure|problem)\??\.(message|detail|reason)"
)

MAY_MATCH = {
    "client/http/etcd_errors.py": "etcd's API, whose texts are fixed",
    "api/admin/top.py": "Python's codecs",
    "formats/documents.py": "the parsers; it only joins their lines",
    "node/witness/stores/cluster.py": "the client; it only renames a flag in a hint",
    "cli/serve/systemd.py": "the launcher; it only replaces a hint that a service cannot follow",
    "client/http/connections.py": "OpenSSL",
    "formats/csv_table.py": "Python's csv",
    "cli/options/loader.py": "Python's tomllib",
    "formats/syntax/toml.py": "Python's tomllib",
    "node/witness/stores/s3.py": "S3",
}
"""The modules that read errors which have no field for the purpose, and the errors' source."""


def phrases(tree: ast.AST) -> list[int]:
    """Return the lines with a string, other than a docstring, that states an effect."""
    docstrings = {node.value for node in ast.walk(tree) if isinstance(node, ast.Expr)}
    return [
        node.lineno
        for node in ast.walk(tree)
        if isinstance(node, ast.Constant) and node not in docstrings
        if isinstance(node.value, str | bytes) and PHRASE.search(str(node.value))
    ]


def matches(tree: ast.AST) -> list[int]:
    """Return the lines that search or compare an error's text."""
    return [node.lineno for node in ast.walk(tree) if isinstance(node, ast.expr) and _matches(node)]


def _matches(node: ast.expr) -> bool:
    if isinstance(node, ast.Compare):
        left, right = node.left, node.comparators[0]
        if isinstance(node.ops[0], ast.In | ast.NotIn):
            return _is_message(right) or (_is_prose(left) and ast.unparse(right).endswith("body"))
        return _is_message(left) and _is_prose(right)
    if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
        subject = node.func.value
        while isinstance(subject, ast.Call) and isinstance(subject.func, ast.Attribute):
            subject = subject.func.value  # the start of a chain of calls
        return node.func.attr in METHODS and any(map(_is_message, (subject, *node.args)))
    return False


def _is_message(node: ast.expr) -> bool:
    return bool(MESSAGE.fullmatch(ast.unparse(node)))


def _is_prose(node: ast.expr) -> bool:
    return isinstance(node, ast.Constant) and " " in str(node.value)


@pytest.mark.costly
def test_no_module_states_an_effect_or_matches_a_message() -> None:
    found = []
    for path in (each for package in PACKAGES for each in (SOURCE / package).rglob("*.py")):
        name, tree = str(path.relative_to(SOURCE)), ast.parse(path.read_bytes())
        if not name.startswith("api/openapi/"):
            found += [f"{name}:{line}: use Effect.explain" for line in phrases(tree)]
        if name not in MAY_MATCH:
            found += [f"{name}:{line}: give the error a field" for line in matches(tree)]
    assert not found, "\n".join(found)


def test_the_console_neither_states_an_effect_nor_matches_a_message() -> None:
    found = [
        f"{path.name}: {line}"
        for path in (SOURCE / "console").rglob("*.js")
        if path.name != "effects.js"
        for line in re.sub(r"(?s)/\*.*?\*/|// [^\n]*", "", path.read_text("utf-8")).splitlines()
        if PHRASE.search(line) or SCRIPT_MATCH.search(line)
    ]
    assert not found, "\n".join(found)


@pytest.mark.parametrize(
    "source",
    [
        'raise Stopping(f"{why}; nothing was written")',
        'x = "the write may have happened"',
        'x = b"no such key" not in body',
        'x = "younger" in error.detail',
        "x = TEXT in str(error)",
        'x = detail == "there is no such route"',
        "x = error.detail.startswith(TEXT)",
        'x = str(problem).removeprefix("line ").partition(TEXT)',
        'x = re.sub("^line", "", error.detail)',
    ],
)
def test_the_check_finds(source: str) -> None:
    tree = ast.parse(source)
    assert phrases(tree) or matches(tree)

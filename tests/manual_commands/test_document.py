"""No document escapes the tests on the cluster with a past."""

import ast
from pathlib import Path

import pytest

from tests.support.docs.document import DOCUMENTS, commands_in

FUNCTIONS = {
    node.name: node
    for path in sorted(Path(__file__).parent.glob("test_*_pages.py"))
    for node in ast.parse(path.read_text()).body
    if isinstance(node, ast.FunctionDef) and "page" in (each.arg for each in node.args.args)
}
TESTED = [name.removeprefix("test_") for name in FUNCTIONS if name.startswith("test_")]


def possible_values(argument, function):
    """Return the strings for which a literal, a loop variable or an f-string of them may stand."""
    match argument:
        case ast.Constant(str(text)):
            return [text]
        case ast.JoinedStr([ast.Constant(start), ast.FormattedValue(variable)]):
            return [start + each for each in possible_values(variable, function)]
        case ast.Name(name):
            return [
                node.value
                for loop in ast.walk(function)
                if isinstance(loop, ast.For) and argument in ast.walk(loop)
                for row in getattr(loop.iter, "elts", [])
                for target, node in zip(ast.walk(loop.target), ast.walk(row), strict=False)
                if ast.unparse(target) == name
            ]
    pytest.fail(f"{function.name} must select {ast.unparse(argument)} with a literal")


def selections(function):
    """Yield each method of ``page`` that a function calls, with the part or heading it passes."""
    for node in ast.walk(function):
        match node:
            case ast.Call(ast.Name(name)) if name in FUNCTIONS:
                yield from selections(FUNCTIONS[name])
            case ast.Call(ast.Attribute(ast.Name("page"), method), arguments):
                for argument in arguments if method == "omit" else arguments[:1]:
                    yield from ((method, text) for text in possible_values(argument, function))


def selects(method, text, command):
    if method == "omit":
        return command.heading == text
    if method == "replay":
        return command.heading == text and command.output is not None
    return text in command.text


@pytest.mark.parametrize("name", TESTED)
def test_the_test_of_a_document_names_each_of_its_commands(name):
    """This reads the test's source. Only a run finds a second command with the same part."""
    commands = list(commands_in(DOCUMENTS[name]))
    selected = {
        selection: [each for each in commands if selects(*selection, each)]
        for selection in selections(FUNCTIONS[f"test_{name}"])
    }
    outdated = [text for (_, text), found in selected.items() if not found]
    assert outdated == [], "the document has no such commands or sections"
    named = set().union(*selected.values())
    missed = [each.text for each in commands if each.is_client and each not in named]
    assert missed == [], "run these commands in the test, or omit their section"


def test_every_document_with_client_commands_has_a_test():
    with_clients = {
        name
        for name, text in DOCUMENTS.items()
        if any(each.is_client for each in commands_in(text))
    }
    assert with_clients - set(TESTED) == {
        "kubernetes",  # only sets up new clusters; see tests/kubernetes, tests/compatibility
        "login-ci",  # needs an issuer; see tests/cluster/security/test_ci_login.py
        "login-people",  # needs a provider and oauth2-proxy; see tests/console/people
        "pods",  # needs Kubernetes; see tests/kubernetes/test_applications.py
        "production",  # sets up a new cluster; see tests/packaging/test_production.py
        "upgrading",  # needs systemd and ssh; see tests/packaging/test_production.py
    }

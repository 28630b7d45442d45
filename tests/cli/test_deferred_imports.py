"""Short commands import little, and everything else imports all that it needs at the start."""

import ast
import importlib
import inspect
import json
import ssl
import subprocess
import sys

import pytest

from anchor.cli.deferred_imports import DEFERRED
from tests.support.cli.processes import ROOT, environment
from tests.support.cluster.processes import Cluster
from tests.support.security.pki import create_pki

SLOW_MODULES = {"decimal", "email", "hashlib", "http", "logging", "subprocess", "tomllib", "uuid"}
RUN_COMMAND = """
import os, sys
from anchor.__main__ import main

def report():
    import json
    print("\\n" + json.dumps([*sys.modules]), flush=True)
    os._exit(0)

sys.addaudithook(lambda event, _: event == "os.exec" and report())
assert main() == 0
report()
"""


def modules_of(program, *arguments, **variables):
    """Run a program whose last line of output lists its modules."""
    command = [sys.executable, "-S", "-c", program, *arguments]
    output = subprocess.check_output(command, cwd=ROOT, env=environment(**variables), timeout=120)
    return set(json.loads(output.splitlines()[-1]))


def deferred_by(loaded):
    """Return the modules whose import the loaded ones may defer."""
    return {each for name in loaded & DEFERRED.keys() for each in DEFERRED[name]}


@pytest.fixture(scope="module")
def variables(tmp_path_factory):
    """Run a node with TLS, and yield the environment of its clients."""
    directory = tmp_path_factory.mktemp("imports")
    pki = create_pki(directory / "pki", "node1")
    with Cluster(directory, 1, f"--secure={pki / 'node1'}") as cluster:
        (node,) = cluster.nodes
        node.tls_context = ssl.create_default_context(cafile=pki / "ca.crt")
        node.token = (pki / "admin.token").read_text().strip()
        cluster.start()
        assert node.request("PUT", "/kv/app/k", b"v")[0] == 200
        yield {
            "ANCHOR_ENDPOINTS": node.url,
            "ANCHOR_CA": str(pki / "ca.crt"),
            "ANCHOR_TOKEN": node.token,
        }


@pytest.mark.system
@pytest.mark.parametrize(
    ("line", "limit"),
    [("get app/k", 80), ("put k v --message m", 80), ("log app/", 89), ("exec app/ -- true", 99)],
)
def test_a_short_command_imports_few_modules(variables, line, limit):
    # On a busy machine a run may retry its request, which rightly imports more.
    runs = [modules_of(RUN_COMMAND, *line.split(), **variables) for _ in range(3)]
    loaded = set.intersection(*runs)
    assert not loaded & {*SLOW_MODULES, "anchor.settings"}
    own = sorted(name for name in loaded if name.startswith("anchor"))
    assert len(own) <= limit, own


@pytest.mark.system
def test_import_loads_little_more_than_the_parsers_of_a_node(variables, tmp_path):
    (tmp_path / ".env").write_text("A=1\n")
    arguments = ("import", str(tmp_path / ".env"), "--dry-run")
    loaded = modules_of(RUN_COMMAND, *arguments, **variables)
    assert not loaded & {"gevent", "google", "rocksdict", "anchor.node", "anchor.fsm.machine"}


@pytest.mark.system
@pytest.mark.parametrize("line", ["exec app/ --restart -- true", "lock name -- true"])
def test_a_long_running_command_leaves_no_import_for_later(variables, line):
    loaded = modules_of(RUN_COMMAND, *line.split(), **variables)
    assert deferred_by(loaded) <= loaded


@pytest.mark.system
def test_the_client_defers_nothing_in_other_programs():
    loaded = modules_of("import anchor.client, json, sys; print(json.dumps([*sys.modules]))")
    assert deferred_by(loaded) <= loaded


@pytest.mark.system
def test_a_placeholder_acts_as_its_class_and_reaches_no_other_module():
    program = """
import json, sys
from anchor.cli import deferred_imports
deferred_imports.start()
import anchor.client
placeholder = vars(anchor.client)["Key"]
assert "anchor.client.transactions" not in sys.modules
assert isinstance(placeholder("k"), placeholder) and not isinstance("k", placeholder)
from anchor.client import Key
assert type(placeholder("k")) is Key
print(json.dumps([*sys.modules]))
"""
    assert "anchor.client.transactions" in modules_of(program)


def deferred_names(tree, deferred):
    """Yield each name that is bound to a placeholder, and its entry in ``deferred``."""
    for statement in tree.body:
        if isinstance(statement, ast.Import):
            for alias in statement.names:
                if alias.name in deferred:
                    yield alias.asname or alias.name.partition(".")[0], alias.name
        elif isinstance(statement, ast.ImportFrom):
            for alias in statement.names:
                for entry in deferred & {statement.module, f"{statement.module}.{alias.name}"}:
                    yield alias.asname or alias.name, entry


def supported_uses(tree):
    """Yield the expressions in whose place a placeholder works."""
    for node in ast.walk(tree):
        match node:
            case ast.Call(func=ast.Name(id="isinstance")):
                yield node.args[1]
            case ast.Call():
                yield node.func
            case ast.Attribute(ctx=ast.Load()):
                yield node.value
            case ast.Assign(targets=[ast.Name(id=name)]) if name.startswith("_make_"):
                yield node.value  # ``Factories`` only calls these.
            case ast.keyword(arg="make_watch"):
                yield node.value
        for field in ("annotation", "returns"):
            if annotation := getattr(node, field, None):
                yield from ast.walk(annotation)


@pytest.mark.costly
@pytest.mark.parametrize("importer", DEFERRED)
def test_deferred_names_are_used_only_in_ways_that_a_placeholder_supports(importer):
    module = importlib.import_module(importer)
    tree = ast.parse(inspect.getsource(module))
    entries = dict(deferred_names(tree, DEFERRED[importer]))
    assert set(entries.values()) == DEFERRED[importer]
    restricted = {name for name in entries if not inspect.isfunction(getattr(module, name))}
    uses = {node for node in ast.walk(tree) if isinstance(node, ast.Name) and node.id in restricted}
    assert not [(each.id, each.lineno) for each in uses - set(supported_uses(tree))]

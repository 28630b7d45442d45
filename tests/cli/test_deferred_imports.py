"""Short commands import little, and everything else imports all that it needs at the start."""

import ast
import importlib
import inspect
import json
import signal
import subprocess
import sys
import sysconfig
from dataclasses import replace
from pathlib import Path

import pytest

from anchor.cli.deferred_imports import DEFERRED
from anchor.cli.parse.actions import RunSubcommand
from anchor.cli.parse.subcommands import ALL_SUBCOMMANDS, SUBCOMMANDS, load, syntax_of
from anchor.client import Client
from tests.support.cli.processes import ROOT, environment
from tests.support.cli.short_commands import LINES, Line, prepared_node
from tests.support.waiting import eventually

# Its last line of output has the loaded modules, and the deferred ones that are left.
RUN_COMMAND = """
import os, sys
from anchor.__main__ import main
from anchor.cli import deferred_imports

more = {}

def report(exit_code=0):
    modules = [*sys.modules]
    import json
    left = [each.deferred_module for each in deferred_imports.placeholders()]
    print("\\n" + json.dumps({"modules": modules, "left": left, **more}), flush=True)
    os._exit(exit_code)

sys.addaudithook(lambda event, _: event == "os.exec" and report())
%s
report(main())
"""
INSTEAD_OF_RUNNING = """
def stop(frame, event, _):
    if event == "call" and frame.f_code.co_name == "_execute":
        assert type(frame.f_locals["plan"]).__name__ != "UsageErrors", frame.f_locals["plan"]
        report()
sys.setprofile(stop)
"""
NOTE_MODULES = """
finish = deferred_imports.finish
def finish_and_note(unused):
    finish(unused)
    more["at first"] = [*sys.modules]
deferred_imports.finish = finish_and_note
"""

LONG_LINES = (
    "edit k", "watch k", "watch k -- true", "exec app/ --restart -- true", "sync app/ --to f.json",
    "sync app/ --to f.json --once -- true", "sync app/ --to f.json --once --check true",
    "rollout name --wait 1m", "register web localhost:1", "lock name -- true",
    "elect name -- true", "cron name @daily -- true", "dashboard", "ready --wait 1m", "top",
    "bench", "snapshot restore f --id n --dir d", "recover --dir d --show", "install --id n",
    "uninstall", "--id n", "--cluster 3",
)  # fmt: skip
SLOW_MODULES = {
    "anchor.fsm", "anchor.node", "anchor.settings", "asyncio", "cryptography", "decimal", "email",
    "gevent", "google", "hashlib", "http.client", "inspect", "logging", "lzma", "rocksdict",
    "subprocess", "tomllib", "uuid",
}  # fmt: skip
# By the start of a line: how many modules of anchor it may load, and which slow ones.
BUDGETS = {
    ("get app/k -", "put other v -", "get -", "txn", "status"): (89, ""),
    ("get", "put", "del", "ls"): (15, ""),  # the fast path
    ("rollout", "services"): (97, "hashlib"),
    ("copy", "diff", "exec", "export", "reencrypt", "revert", "undo"): (113, "hashlib"),
    "lock ": (111, "email http.client subprocess"),
    "sync": (133, "email hashlib http.client inspect logging"),
    "import": (163, "anchor.fsm anchor.settings decimal hashlib"),  # with the node's parsers
    "snapshot": (237, "anchor.fsm anchor.settings hashlib inspect lzma uuid"),
    "completion": (
        285, "anchor.settings email hashlib http.client inspect logging subprocess tomllib uuid",
    ),  # It loads every subcommand.
    "secure": (84, "cryptography email hashlib inspect"),
    "witness set": (93, "anchor.settings"),
    ("--", "help"): (42, "anchor.settings"),
    "": (93, ""),
}  # fmt: skip
WAITING_FLAGS = {"wait", "watch", "follow", "restart", "duration", "seconds"}


def start(arguments, variables, cwd, stdin=subprocess.DEVNULL, setup=""):
    command = [sys.executable, "-S", "-c", RUN_COMMAND % setup, *arguments]
    libraries = sysconfig.get_path("purelib")
    variables = environment(**variables, PYTHONPATH=f"{ROOT}:{libraries}")
    return subprocess.Popen(command, cwd=cwd, env=variables, stdin=stdin, stdout=subprocess.PIPE)


def report_of(process, exit_code=0):
    with process:
        output = process.communicate(timeout=120)[0]
    assert process.returncode == exit_code
    return {name: set(each) for name, each in json.loads(output.splitlines()[-1]).items()}


def modules_of(program):
    """Run a program whose last line of output lists its modules."""
    command = [sys.executable, "-S", "-c", program]
    output = subprocess.check_output(command, cwd=ROOT, env=environment(), timeout=120)
    return set(json.loads(output.splitlines()[-1]))


def deferred_by(loaded):
    """Return the modules whose import the loaded ones may defer."""
    return {each for name in loaded & DEFERRED.keys() for each in DEFERRED[name]}


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return tmp_path_factory.mktemp("imports")


@pytest.fixture(scope="module")
def variables(directory):
    with prepared_node(directory) as variables:
        yield variables


@pytest.mark.parametrize("name", ALL_SUBCOMMANDS)
def test_each_subcommand_is_tested_as_short_or_as_long_running(name):
    texts = (*LONG_LINES, *(line.text for line in LINES))
    assert any(f"{text} ".startswith(f"{name} ") for text in texts)


def waiting_plans():
    """Yield a plan for each flag that waits or names a command, and for each command after --."""
    for name, entry in SUBCOMMANDS.items():
        if "-- COMMAND" in entry.synopsis and name != "exec":  # which becomes its command
            yield pytest.param(RunSubcommand(name, (), command=("true",)), id=f"{name} --")
        for flag in syntax_of(name).flags:
            runs_command = flag.metavar == "COMMAND" and flag in load(name).options
            if flag.name in WAITING_FLAGS or (runs_command and name != "exec"):
                plan = RunSubcommand(name, (), options={flag.name: 1}, switches={flag.flag})
                yield pytest.param(plan, id=f"{name} {flag.flag}")


@pytest.mark.parametrize("plan", [*waiting_plans()])
def test_a_subcommand_that_waits_or_runs_a_command_declares_that(plan):
    runs_long = load(plan.subcommand).runs_long
    assert runs_long(plan)
    assert runs_long(replace(plan, switches={*plan.switches, "--once"}))


@pytest.mark.system
@pytest.mark.parametrize("text", LONG_LINES)
def test_a_long_running_command_leaves_no_import_for_later(text, tmp_path):
    name = text.split()[0]
    unused = load(name).never_uses if name in SUBCOMMANDS else ()
    left = report_of(start(text.split(), {}, tmp_path, setup=INSTEAD_OF_RUNNING))["left"]
    assert not {each for each in left if not each.startswith(unused)}


@pytest.mark.system
@pytest.mark.parametrize("name", [name for name in SUBCOMMANDS if load(name).never_uses])
def test_a_holder_that_waits_and_loses_its_lock_imports_nothing_late(name, variables, directory):
    script = f"[ ! -e {name}.ran ] || exit 143; touch {name}.ran; exec sleep 600"
    credentials = {"ca": variables["ANCHOR_CA"], "token": variables["ANCHOR_TOKEN"]}
    with Client(variables["ANCHOR_ENDPOINTS"], **credentials) as client:
        with client.lock(name):
            arguments = [name, name, "--ttl=3s", "--", "sh", "-c", script]
            holder = start(arguments, variables, directory, setup=NOTE_MODULES)
            eventually("it waits", lambda: len(client.keys(name).entries) == 2)
        eventually("its command runs", (directory / f"{name}.ran").exists)
        client.delete_prefix(name)
        report = report_of(holder, exit_code=128 + signal.SIGTERM)
    late = report["modules"] - report["at first"]
    assert not {each for each in late if each.startswith(load(name).never_uses)}


@pytest.mark.system
@pytest.mark.parametrize("line", LINES, ids=lambda line: line.text)
def test_a_short_command_imports_few_modules(line: Line, variables, directory):
    def run():
        with Path(directory, line.stdin).open("rb") as stdin:
            process = start(line.arguments(), variables, directory, stdin)
        return report_of(process, line.exit_code)["modules"]

    # On a busy machine a run may retry its request, which rightly imports more.
    loaded = run()
    for _ in range(2):
        if problems_of(line, loaded):
            loaded &= run()
    assert not problems_of(line, loaded)


def problems_of(line, loaded):
    """Return the slow modules that a command must not load, and its own if they are too many."""
    limit, allowed = next(each for name, each in BUDGETS.items() if line.text.startswith(name))
    own = sorted(name for name in loaded if name.startswith("anchor"))
    slow = sorted((loaded & SLOW_MODULES) - {*allowed.split()})
    return slow + ([len(own), *own] if len(own) > limit else [])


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
assert isinstance("k", placeholder | str) and isinstance(placeholder("k"), str | placeholder)
assert vars(anchor.client)["Key"] is not placeholder
from anchor.client import Entry, Key
assert isinstance(Entry, type)
assert type(placeholder("k")) is Key
print(json.dumps([*sys.modules]))
"""
    assert "anchor.client.transactions" in modules_of(program)


@pytest.mark.system
def test_a_dataclass_with_slots_works_without_inspect():
    program = """
import json, sys
from anchor.cli import deferred_imports
deferred_imports.start()
from dataclasses import dataclass

@dataclass(slots=True)
class Point:
    "Its only use of the class's cell is behind a wrapper."
    x: int
    @classmethod
    def kind(cls):
        return __class__

assert Point.kind() is Point
print(json.dumps([*sys.modules]))
"""
    assert "inspect" not in modules_of(program)


def deferred_names(tree, deferred):
    """Yield each name that is bound to a placeholder, and its entry in ``deferred``."""
    optional = [each for node in tree.body if isinstance(node, ast.Try) for each in node.body]
    for statement in (*tree.body, *optional):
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
                yield from ast.walk(node.args[1])
            case ast.Call():
                yield node.func
            case ast.Attribute(ctx=ast.Load()):
                yield node.value
            case ast.Assign(targets=[ast.Name(id=name)]) if name.startswith("_make_"):
                yield node.value  # ``Factories`` only calls these.
            case ast.Delete():
                yield from node.targets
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
    restricted = {name for name in entries if not inspect.isfunction(getattr(module, name, None))}
    uses = {node for node in ast.walk(tree) if isinstance(node, ast.Name) and node.id in restricted}
    assert not [(each.id, each.lineno) for each in uses - set(supported_uses(tree))]

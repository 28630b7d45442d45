"""Runs the table, and checks that it has a row for everything that can write."""

import re
import shlex
import subprocess
from contextlib import ExitStack
from string import Template
from unittest.mock import MagicMock

import grpc
import pytest

from anchor.api.routes import create_routes
from anchor.cli.parse.aliases import COMMAND_ALIASES
from anchor.cli.parse.subcommands import ALL_SUBCOMMANDS, LOCAL_SUBCOMMANDS, load_local
from anchor.client import Client, ClientError
from anchor.etcd.methods import AUTH_METHODS, METHODS, READ_METHODS
from tests.effects.table import NO_ROW, TABLE
from tests.effects.world import World
from tests.support.cli.processes import COMMAND
from tests.support.cluster import forking
from tests.support.cluster.secure import running_secure_cluster
from tests.support.security.pki import create_pki

RPCS = {method.name: method for method in (METHODS | AUTH_METHODS).values()}


def subcommands():
    actions = {name: load_local(name).actions for name in LOCAL_SUBCOMMANDS}
    plain = {name for name in ALL_SUBCOMMANDS if not actions.get(name)}
    return {*plain, *(f"{name} {each}" for name in actions for each in actions[name])}


def writing_routes():
    routes = create_routes(*(MagicMock() for _ in range(5)), has_console=True)
    methods = ((method, each.path) for each in routes for method in each.methods.split())
    return {f"{method} {path}" for method, path in methods if method != "GET"}


def client_methods():
    return {name for name in dir(Client) if name[0] != "_" and callable(getattr(Client, name))}


NAMES = {
    "command": lambda: subcommands() | COMMAND_ALIASES.keys(),
    "http": writing_routes,
    "etcd": lambda: RPCS.keys() - READ_METHODS,
    "python": client_methods,
}


@pytest.mark.parametrize("interface", NAMES)
def test_everything_has_a_row_or_a_reason_for_none(interface):
    assert sorted(NAMES[interface]()) == sorted([*TABLE[interface], *NO_ROW[interface]])


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    certificates = create_pki(tmp_path_factory.mktemp("cluster") / "secure", "node1")
    with (
        running_secure_cluster(certificates, 1) as cluster,
        World(cluster.nodes[0], certificates, certificates.with_name("template")) as made,
    ):
        yield made


def filled(world, value):
    """Replace each ``$name``. A text that is only the name of a number becomes that number."""
    if isinstance(value, dict):
        return {filled(world, key): filled(world, each) for key, each in value.items()}
    if isinstance(value, tuple | list):
        return type(value)(filled(world, each) for each in value)
    if not isinstance(value, str):
        return value
    if value.startswith("$") and value[1:] in world.variables:
        return world.variables[value[1:]]
    return Template(value).safe_substitute(world.variables)


# Each of these four sends a request, and returns whether it has succeeded, and the output.


def run_command(world, name, arguments, body):
    """Variables may precede the arguments, and a redirection with > or >> may follow them."""
    words, variables = shlex.split(str(arguments)), world.environment()
    while words and re.match(r"[A-Z]+=", words[0]):
        variables.update([words.pop(0).split("=", 1)])
    with ExitStack() as stack:
        output = subprocess.PIPE
        if mode := {">": "w", ">>": "a"}.get("".join(words[-2:-1])):
            output = stack.enter_context((world.directory / words[-1]).open(mode))
            del words[-2:]
        done = forking.run(
            [*COMMAND, *name.split(), *words], input=body, stdout=output, stderr=subprocess.PIPE,
            cwd=world.directory, env=variables, text=True, timeout=60,
        )  # fmt: skip
    assert "Traceback" not in done.stderr
    return done.returncode == 0, f"{done.stdout or ''}{done.stderr}"


def send_http(world, name, request, body):
    """The request is the target, or a function of the world that returns it with headers."""
    method, path = name.split()
    target, headers = request(world) if callable(request) else (request, {})
    assert re.fullmatch(re.sub(r"\{.*?\}", ".*", path), target.partition("?")[0])
    if name == "POST /kv":
        headers["Content-Type"] = "application/x-ndjson"
    status, response = world.caller.http1(method, target, body.encode(), headers)
    assert status < 500, response
    return status < 300, f"{status} {response.decode()}"


def call_etcd(world, name, fields, _body):
    try:
        world.caller.grpc(name, RPCS[name].request_type(**fields))
    except grpc.RpcError as error:
        return False, f"{error.code().name} {error.details()}"
    return True, ""


def call_python(world, name, request, _body):
    """The request is the method's arguments, or a function that uses the method and the world."""
    with world.connect() as client:
        method = getattr(client, name)
        try:
            result = request(method, world) if callable(request) else method(*request)
        except (ClientError, ValueError) as error:
            return False, f"{type(error).__name__} {error}"
    return True, repr(result)


SENDERS = {"command": run_command, "http": send_http, "etcd": call_etcd, "python": call_python}


def matches(pattern, text):
    if pattern is None or text is None:
        return pattern is text
    return bool(re.fullmatch(".*".join(map(re.escape, pattern.split("*"))), text, re.DOTALL))


def mismatches(expected, changes):
    """Return the changes that no pattern allows, and the patterns that no change fulfills."""
    pairs = [
        (pattern, name)
        for pattern in expected
        for name in changes
        if matches(pattern, name) and matches(expected[pattern], changes[name])
    ]
    unexpected = changes.keys() - {name for _, name in pairs}
    missing = expected.keys() - {pattern for pattern, _ in pairs}
    return {each: changes[each] for each in unexpected}, {each: expected[each] for each in missing}


@pytest.mark.system
@pytest.mark.parametrize(
    ("interface", "name", "case"),
    [
        pytest.param(interface, name, case, id=f"{interface}: {name}: {kind}")
        for interface, rows in TABLE.items()
        for name, row in rows.items()
        for kind, case in row.cases().items()
    ],
)
def test_a_success_has_its_effect_and_a_failure_has_none(world, interface, name, case):
    before = world.reset()
    for line in case.after:
        is_prepared, output = run_command(world, "", filled(world, line), "")
        assert is_prepared, output
        before = world.facts()
    request, body = filled(world, (case.request, case.body))
    has_succeeded, output = SENDERS[interface](world, name, request, body)
    changes = world.changes_since(before)
    world.is_pristine = not (changes or case.after or case.check)
    unexpected, missing = mismatches(filled(world, case.changes), changes)
    assert (has_succeeded, unexpected, missing) == (case.error is None, {}, {}), (
        f"{output}\nunexpected: {unexpected}\nmissing: {missing}"
    )
    assert (case.error or case.says) in output
    assert case.check is None or case.check(world, output)

"""The pytest plugin. pytest loads it in every run, so it imports nothing until a fixture is used.

Each pytest process, and so each xdist worker, has its own nodes.

An application's ``Client()`` must not reach the real cluster that the user's shell names. So the
fixtures replace the shell's ``ANCHOR_ENDPOINTS``, but keep a value that the suite has set. pytest
loads this module before any conftest, so the shell's value is the one at that time. A client that
has already taken that value, as in a module's import, cannot write during a test with a fixture.
"""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator

    from anchor.client import Client, aio
    from anchor.testing.cluster import Cluster
    from anchor.testing.node import Node
    from anchor.testing.reuse import ReusedCluster

_REUSED = pytest.StashKey[dict[int, "ReusedCluster"]]()  # by size
_ENVIRONMENT = pytest.StashKey[dict[str, str]]()  # before any test or fixture has changed it
_LENT = pytest.StashKey[list[tuple[str, "Cluster"]]]()  # with the fixture's name
_REPLACED = pytest.StashKey[dict[str, tuple[str | None, str]]]()  # the old and the new value
_PROTECTED = pytest.StashKey[set[str]]()  # ``protected_variables``, once the client is imported

_FIXTURES = {"anchor_endpoints", "anchor_node", "anchor_cluster"}  # The others depend on these.
_ENDPOINTS = "ANCHOR_ENDPOINTS"
# The other credentials do no harm to a connection without TLS, and an application may read them.
_DISTURBING = ("ANCHOR_TOKEN_COMMAND", "ANCHOR_CLIENT_CONFIG")
_SHELL = {name: os.environ.get(name) for name in (_ENDPOINTS, *_DISTURBING)}


@pytest.fixture(scope="session")
def anchor_endpoints(pytestconfig: pytest.Config) -> Iterator[str]:
    """The URL of ``anchor_node`` for the whole session. It is also set as ``ANCHOR_ENDPOINTS``.

    Use it for a client that outlives a test. A shared ``client.config`` is brought up to date
    before each test. With asyncio, use one event loop for the whole session, and begin each test
    with ``await config.wait_for()``.

    - If ``validate`` rejects an empty prefix, write initial values in a session fixture before you
      open the configuration. Each test must then write all keys that ``validate`` requires.
    - A client that you have created stays connected after a test, and only loses its locks. Close
      it if it must not write, register or lock during later tests.
    - If a test closes a node, changes the members, or leaves a user or a witness behind, the nodes
      are replaced. Open a shared watch or asyncio configuration again after that.
    - A configuration with ``report`` also reports to the emptied node.
    """
    _protect_shell(pytestconfig)
    with _failing_briefly():
        url = _reused(pytestconfig, 1).share().nodes[0].url
    _restore_variables(pytestconfig)  # A test may request this fixture after another.
    with pytest.MonkeyPatch.context() as patch:
        for name, value in _variables_for(pytestconfig, url).items():
            patch.setenv(name, value)
        yield url


@pytest.fixture
def anchor_node(request: pytest.FixtureRequest) -> Iterator[Node]:
    """A real anchor node that is empty for each test.

    It keeps running from test to test, as do the nodes of ``anchor_cluster``. Keys, leases, alarms,
    users and a witness do not outlast their test, but these things do:

    - The revision keeps growing, so do not expect a particular number.
    - An ``Idempotency-Key`` stays known for ten minutes, so use another in each test.
    - An etcd role stays if its test has added no user, so that test must delete the role.
    """
    with _lend(request, 1) as cluster:
        yield cluster.nodes[0]


@pytest.fixture
def anchor_client(anchor_node: Node) -> Client:
    """A blocking client for ``anchor_node``."""
    return anchor_node.client()


@pytest.fixture
def anchor_async_client(anchor_node: Node) -> aio.Client:
    """An asyncio client for ``anchor_node``. It works in any event loop."""
    return anchor_node.async_client()


@pytest.fixture
def anchor_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Three real anchor nodes that are empty and healthy for each test."""
    with _lend(request, 3) as cluster:
        yield cluster


def _reused(config: pytest.Config, size: int) -> ReusedCluster:
    from anchor.testing.reuse import ReusedCluster  # noqa: PLC0415 - see the module's docstring

    environment = config.stash.get(_ENVIRONMENT, os.environ)
    return config.stash.setdefault(_REUSED, {}).setdefault(
        size, ReusedCluster(size, config.invocation_params.dir, environment)
    )


@contextlib.contextmanager
def _failing_briefly() -> Iterator[None]:
    """Report a ServerError without a traceback."""
    from anchor.testing.errors import ServerError  # noqa: PLC0415 - see the module's docstring

    try:
        yield
    except ServerError as error:
        raise pytest.fail.Exception(str(error), pytrace=False) from None


@contextlib.contextmanager
def _lend(request: pytest.FixtureRequest, size: int) -> Iterator[Cluster]:
    _protect_shell(request.config)
    with contextlib.ExitStack() as stack:
        with _failing_briefly():
            cluster = stack.enter_context(_reused(request.config, size).lend())
        lent = request.node.stash.setdefault(_LENT, [])
        lent.append((request.fixturename, cluster))
        stack.callback(lent.clear)
        _replace_variables(request.config, ",".join(node.url for node in cluster.nodes))
        yield cluster


def _shell(config: pytest.Config) -> dict[str, str | None]:
    shell: dict[str, str | None] = getattr(config, "workerinput", {}).get("anchor_shell", _SHELL)
    return shell


def _is_from_shell(config: pytest.Config, name: str) -> bool:
    return name in os.environ and os.environ[name] == _shell(config)[name]


def _protect_shell(config: pytest.Config) -> None:
    """Until the end of this test, make clients with the shell's endpoints raise on writes."""
    from anchor.client.http import endpoints  # noqa: PLC0415 - see the module's docstring

    config.stash[_PROTECTED] = endpoints.protected_variables
    endpoints.protected_variables.add(_shell(config)[_ENDPOINTS] or "")


def _variables_for(config: pytest.Config, endpoints: str) -> dict[str, str]:
    """Return the variables that lead clients and subcommands to these endpoints."""
    cleared = {name: "" for name in _DISTURBING if _is_from_shell(config, name)}
    return {_ENDPOINTS: endpoints, **cleared}


def _replace_variables(config: pytest.Config, endpoints: str) -> None:
    """Set the endpoints for this test, unless the suite or another fixture has set some."""
    if not os.environ.get(_ENDPOINTS) or _is_from_shell(config, _ENDPOINTS):
        replaced = config.stash.setdefault(_REPLACED, {})
        for name, value in _variables_for(config, endpoints).items():
            replaced.setdefault(name, (os.environ.get(name), value))
            os.environ[name] = value


def _restore_variables(config: pytest.Config) -> None:
    """Undo ``_replace_variables``, except for a variable that the suite has changed since."""
    for name, (old, new) in config.stash.get(_REPLACED, {}).items():
        if os.environ.get(name) != new:
            continue
        if old is None:
            del os.environ[name]
        else:
            os.environ[name] = old
    config.stash[_REPLACED] = {}


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Protect the shell's cluster before any fixture runs, because an earlier one may write."""
    if _FIXTURES.intersection(getattr(item, "fixturenames", ())):
        _protect_shell(item.config)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None, Any]:
    """Restore the variables last, because other fixtures may clean up with them, or reset them."""
    yield
    _restore_variables(item.config)
    item.config.stash.get(_PROTECTED, set()).clear()


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: Any) -> None:  # noqa: ANN401 - xdist is optional
    """Send an xdist worker the shell's variables, because it inherits those of the conftest."""
    node.workerinput["anchor_shell"] = _SHELL


def pytest_collection_finish(session: pytest.Session) -> None:
    """Record the environment, now that the application's conftest has set it up."""
    session.config.stash[_ENVIRONMENT] = dict(os.environ)


@pytest.hookimpl(hookwrapper=True)  # the older kind of wrapper, which pytest 7 has too
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any]:
    """Add the nodes' logs to the report of a failed test."""
    report: pytest.TestReport = (yield).get_result()
    for fixture, cluster in item.stash.get(_LENT, []) if report.failed else ():
        for node in cluster.nodes:
            try:
                log = node.logs().rstrip() or "(nothing was logged during this test)"
            except RuntimeError as error:
                log = str(error)
            report.sections.append((f"Captured log of {fixture} {node.id}", log))


@pytest.hookimpl(trylast=True)  # after an interrupted run has torn down its fixtures
def pytest_sessionfinish(session: pytest.Session) -> None:
    """Stop the nodes."""
    for reused in session.config.stash.get(_REUSED, {}).values():
        reused.close()

"""An asyncio object that outlives its event loop reports that, as in an async view under WSGI."""

from __future__ import annotations

import asyncio

import pytest

from anchor.client import ClientError
from anchor.testing import Node
from tests.support.testing.programs import output_of, python

pytestmark = pytest.mark.system

VIEWS = {
    "config": (lambda client: client.config("app/"), dict),
    "service": (lambda client: client.service("web"), lambda view: view.instances),
    "floor": (lambda client: client.service("web", min_healthy=0.5), lambda view: view.instances),
}


@pytest.fixture(scope="module")
def node():
    with Node() as node:
        yield node


def outliving(node, make, *, closes=False):
    """Open an object in a loop that then ends."""

    async def run():
        opened = await make(node.async_client())
        assert opened.error is None
        if closes:
            await opened.close()
        return opened

    return asyncio.run(run())


@pytest.mark.parametrize(("make", "read"), VIEWS.values(), ids=VIEWS)
def test_only_the_first_read_of_an_open_view_warns(node, caplog, make, read):
    assert outliving(node, make, closes=True).error is None
    view = outliving(node, make)
    assert not caplog.messages
    read(view)
    assert "its event loop has ended" in caplog.text
    caplog.clear()
    read(view)
    assert "its event loop has ended" in str(view.error)
    asyncio.run(view.close())
    assert not caplog.messages


def test_wait_for_raises_the_error(node):
    config = outliving(node, lambda client: client.config("app/"))
    with pytest.raises(ClientError) as caught:
        asyncio.run(config.wait_for())
    assert caught.value is config.error


@pytest.mark.parametrize("closes", [False, True])
def test_a_registration_has_an_error_unless_it_was_closed(node, closes):
    registration = outliving(node, lambda c: c.register("db", "127.0.0.1:1"), closes=closes)
    assert not registration.is_registered
    assert (registration.error is None) == closes


def test_a_loop_that_is_closed_without_canceling_its_tasks(node, tmp_path):
    program = (
        "import asyncio, anchor.client.aio as aio\n"
        "loop = asyncio.new_event_loop()\n"
        "config = loop.run_until_complete(aio.Client().config('app/'))\n"
        "assert config.error is None\n"
        "loop.close()\n"
        "assert config.error\n"
        "asyncio.run(config.close())\n"
    )
    output = output_of(python(tmp_path, "-c", program, ANCHOR_ENDPOINTS=node.url))
    assert "its event loop has ended" in output

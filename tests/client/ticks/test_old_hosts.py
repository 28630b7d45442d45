"""The stories of a job in virtual time, with the real code of 0.12.0 on some hosts or all."""

from __future__ import annotations

import importlib.util
import sys
from contextlib import closing
from unittest import mock

import pytest

from tests.client.ticks.simulation import World
from tests.client.ticks.stories import CHECKS, check_the_verdict_is_true
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.released.versions import NoHistoryError, since, sources_of

pytestmark = pytest.mark.system

MODULES = (
    "anchor.conventions.jobs",
    "anchor.client.ticks.progress",
    "anchor.client.ticks.protocol",
)


@pytest.fixture
def sources():
    try:
        return sources_of(since("0.12.0")[0].commit)
    except NoHistoryError as error:
        pytest.skip(str(error))


def load(sources):
    """Return the release's protocol with the methods of this version, and its ``parse_job``."""
    modules = []
    with mock.patch.dict(sys.modules):
        for name in MODULES:
            path = sources / f"{name.replace('.', '/')}.py"
            spec = importlib.util.spec_from_file_location(name, path)
            sys.modules[name] = module = importlib.util.module_from_spec(spec)
            spec.loader.exec_module(module)
            modules.append(module)

    class Protocol(modules[-1].TickProtocol):
        async def next(self, pause):
            self.has_heartbeats = not self.is_loop
            return await super().next(pause)

        async def abandon(self, **_):
            await self.finish(None)

        async def leave(self, _error=None):
            if not self.is_loop:
                await self.flush()

    return Protocol, modules[0].parse_job


@pytest.mark.parametrize("check", CHECKS)
def test_the_promises_hold_beside_hosts_of_the_release(sources, monkeypatch, check):
    monkeypatch.setattr(World, "old_protocol", load(sources)[0])
    for seed in range(FIRST_SEED, FIRST_SEED + 12):
        check(seed)


def test_the_release_waits_for_the_first_time_of_a_record_that_has_no_claim(sources):
    with closing(World(1)) as world:
        world.old_protocol, parse_job = load(sources)
        world.advance(3600 - world.now % 3600 + 10)
        new = world.start(3600)
        world.advance(15)
        new.kill()
        assert parse_job(b"j.ticks", world.value, 1, int(1000 * world.now)).state == "unknown"
        world.start(3600, is_old=True)
        world.advance(3500)
        assert not world.runs
        assert world.advance(100) == "ok"


def test_the_stories_find_the_wrong_verdicts_of_0_12_0(sources, monkeypatch):
    protocol, parse_job = load(sources)
    monkeypatch.setattr(World, "protocol", protocol)
    monkeypatch.setattr(World, "parse_job", staticmethod(parse_job))
    with pytest.raises(AssertionError, match="ok without evidence"):
        check_the_verdict_is_true(2)

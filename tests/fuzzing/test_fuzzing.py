"""A short run of every target. ``python -m tests.fuzzing`` runs longer campaigns."""

from __future__ import annotations

import random
import subprocess
import sys

import pytest

from tests.fuzzing.mutators.mutator import Mutator
from tests.fuzzing.targets import load_target, member
from tests.support.plugins.seeds import SEED

pytestmark = pytest.mark.system

# Inputs per target, enough for a few seconds each.
INPUTS = {
    "backups": 200,
    "batches": 1000,
    "credentials": 300,
    "etcd_snapshots": 30,
    "files": 40,
    "grpc_api": 200,
    "imports": 500,
    "member": 200,
    "records": 1000,
    "replies": 500,
    "requests": 300,
    "routes": 500,
    "settings": 200,
    "snapshots": 20,
    "stale_messages": 8,
    "wire": 1000,
}


@pytest.mark.parametrize("name", INPUTS)
def test_target_raises_only_declared_errors(name: str) -> None:
    with load_target(name) as target:
        mutator, rng = Mutator(target), random.Random(f"{name} {SEED}")
        for _ in range(INPUTS[name]):
            changed = mutator.draw(rng)
            try:
                target.fuzz(changed)
            except BaseException as error:
                error.add_note(f"{name}: bytes.fromhex({changed.hex()!r})")
                raise


def test_every_credential_parser_declares_its_error_for_invalid_utf_16() -> None:
    with load_target("credentials") as target:
        for seed in target.seeds:
            assert target.fuzz(seed[:1] + b"-\0---BEGIN ")


def test_entry_truncated_before_its_sync_may_be_acknowledged() -> None:
    """A faulty leader sends entry 6 and then replaces entry 5; one sync covers both writes."""
    scenario = bytes.fromhex(
        "5d30759246fcd1435d3075730692e527f546fc3c94060606e8d35c7bb54b28732b03ee199dea18a0ab916db9"
        "03958b789364dd697c889c58a35217c99df4f7fcd696f58bc76bd71067eb0d0851c0409110c9bd2de344ed57"
        "9d3006193aa09b8e79662a70cb19c3e9f0b1d4ee"
    )
    assert "follower, AppendEntries: follower" in member.fuzz(scenario)


@pytest.mark.parametrize("name", ["calls", "handshakes", "peers"])
def test_port_target_raises_only_declared_errors(name: str) -> None:
    """These need gevent's monkey patching, so they run in a separate process."""
    command = [sys.executable, "-m", "tests.fuzzing", name, "--alone", "--inputs", "600"]
    run = subprocess.run(
        [*command, "--seed", str(SEED)], capture_output=True, text=True, timeout=240, check=False
    )
    assert run.returncode == 0, run.stdout + run.stderr

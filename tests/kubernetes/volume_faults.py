"""Scenarios in which a pod cannot use its volume.

The other pods keep serving. The affected pod logs the cause in one line and recovers once the
volume is fixed.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
from functools import partial
from typing import TYPE_CHECKING

from tests.cluster.harness.loop_disk import fill
from tests.cluster.processes import children_of
from tests.kubernetes.cluster import TIMEOUT_SECONDS
from tests.kubernetes.deployment import SET, VOLUME, Scenarios
from tests.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.kubernetes.deployment import Deployment

VOLUME_BYTES = 256 << 20

SCENARIOS = Scenarios()


@SCENARIOS.add
def volume_full(deployment: Deployment) -> str:
    """The volume is full."""
    claim = deployment.kubernetes.volumes.claim(VOLUME)
    claim.limit(VOLUME_BYTES)
    filling = claim.directory / "filling"
    return with_volume_fault(
        deployment, lambda: fill(filling), filling.unlink, "the disk is critically full"
    )


@SCENARIOS.add
def volume_read_only(deployment: Deployment) -> str:
    """The volume is mounted read-only, as after a disk error."""
    claim = deployment.kubernetes.volumes.claim(VOLUME)

    def set_writable(may_write: bool) -> None:  # noqa: FBT001
        claim.is_read_only = not may_write

    return with_volume_fault(
        deployment, partial(set_writable, False), partial(set_writable, True), "read-only"
    )


@SCENARIOS.add
def volume_of_another_user(deployment: Deployment) -> str:
    """The volume belongs to root, and ``fsGroup`` is not applied."""
    claim = deployment.kubernetes.volumes.claim(VOLUME)
    return with_volume_fault(
        deployment, partial(claim.set_owner, 0), partial(claim.set_owner, None), "denied"
    )


@SCENARIOS.add
def volume_shared(deployment: Deployment) -> str:
    """The volume is mistakenly shared with another running pod."""
    claims = deployment.kubernetes.volumes.claims
    own, other = (deployment.kubernetes.volumes.claim(name) for name in (VOLUME, f"data-{SET}-0"))
    return with_volume_fault(
        deployment,
        lambda: claims.update({VOLUME: other}),
        lambda: claims.update({VOLUME: own}),
        "is in use",
    )


@SCENARIOS.add
def volume_of_another_pod(deployment: Deployment) -> str:
    """The volume holds another pod's data, as after restoring the wrong volume snapshot."""
    volumes, other = (
        deployment.kubernetes.volumes,
        deployment.kubernetes.volumes.claim(f"data-{SET}-0"),
    )
    own = volumes.claim(VOLUME)

    def take_copy() -> None:
        volumes.lose(VOLUME)
        copied = volumes.claim(VOLUME).directory
        node, *_ = children_of(deployment.pod(0).containers[0].first_process())
        os.kill(node, signal.SIGSTOP)  # otherwise files could disappear during the copy
        shutil.copytree(other.directory, copied, dirs_exist_ok=True)
        os.kill(node, signal.SIGCONT)

    return with_volume_fault(
        deployment, take_copy, lambda: volumes.claims.update({VOLUME: own}), "belongs to"
    )


def with_volume_fault(
    deployment: Deployment, inject: Callable[[], None], repair: Callable[[], None], cause: str
) -> str:
    """Break the second pod's volume, repair it, and return what the pod logged in between."""
    deployment.install()
    with deployment.clients() as clients:
        log_path = deployment.pod(1).log_path
        inject()
        offset = log_path.stat().st_size
        deployment.recreate(1)

        def logged_line() -> str | None:
            lines = log_path.read_bytes()[offset:].decode().splitlines()
            return next((line for line in lines if cause in line), None)

        line = eventually(f"the pod logs {cause!r}", logged_line, TIMEOUT_SECONDS)
        clients.wait_for_progress()
        assert not deployment.pod(1).is_ready
        repair()
        deployment.recreate(1)
        eventually("it is back", lambda: deployment.pod(1).is_ready, TIMEOUT_SECONDS)
    message = json.loads(line)["message"] if line.startswith("{") else line
    return f"{message!r}; {deployment.summary}"

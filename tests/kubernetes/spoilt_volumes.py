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

from tests.cluster.power import fill
from tests.cluster.processes import children_of, eventually
from tests.kubernetes.cluster import PATIENCE_SECONDS
from tests.kubernetes.story import SET, VOLUME, Scenarios

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.kubernetes.story import Story

VOLUME_BYTES = 256 << 20

SCENARIOS = Scenarios()


@SCENARIOS.add
def volume_full(story: Story) -> str:
    """The volume is full."""
    claim = story.kubernetes.volumes.claim(VOLUME)
    claim.limit(VOLUME_BYTES)
    filling = claim.directory / "filling"
    return spoilt(story, lambda: fill(filling), filling.unlink, "left on the disk")


@SCENARIOS.add
def volume_read_only(story: Story) -> str:
    """The volume is mounted read-only, as after a disk error."""
    claim = story.kubernetes.volumes.claim(VOLUME)

    def let_write(may_write: bool) -> None:  # noqa: FBT001
        claim.is_read_only = not may_write

    return spoilt(story, partial(let_write, False), partial(let_write, True), "read-only")


@SCENARIOS.add
def volume_of_another_user(story: Story) -> str:
    """The volume belongs to root, and ``fsGroup`` is not applied."""
    claim = story.kubernetes.volumes.claim(VOLUME)
    return spoilt(story, partial(claim.belong_to, 0), partial(claim.belong_to, None), "denied")


@SCENARIOS.add
def volume_shared(story: Story) -> str:
    """The volume is mistakenly shared with another running pod."""
    claims = story.kubernetes.volumes.claims
    own, other = (story.kubernetes.volumes.claim(name) for name in (VOLUME, f"data-{SET}-0"))
    return spoilt(
        story,
        lambda: claims.update({VOLUME: other}),
        lambda: claims.update({VOLUME: own}),
        "is in use",
    )


@SCENARIOS.add
def volume_of_another_pod(story: Story) -> str:
    """The volume holds another pod's data, as after restoring the wrong volume snapshot."""
    volumes, other = story.kubernetes.volumes, story.kubernetes.volumes.claim(f"data-{SET}-0")
    own = volumes.claim(VOLUME)

    def take_copy() -> None:
        volumes.lose(VOLUME)
        copied = volumes.claim(VOLUME).directory
        node, *_ = children_of(story.pod(0).containers[0].first_process())
        os.kill(node, signal.SIGSTOP)  # otherwise files could disappear during the copy
        shutil.copytree(other.directory, copied, dirs_exist_ok=True)
        os.kill(node, signal.SIGCONT)

    return spoilt(story, take_copy, lambda: volumes.claims.update({VOLUME: own}), "belongs to")


def spoilt(story: Story, spoil: Callable[[], None], mend: Callable[[], None], cause: str) -> str:
    """Break the second pod's volume, repair it, and return what the pod logged in between."""
    story.install()
    with story.clients() as clients:
        log_path = story.pod(1).log_path
        spoil()
        at = log_path.stat().st_size
        story.renew(1)

        def said() -> str | None:
            lines = log_path.read_bytes()[at:].decode().splitlines()
            return next((line for line in lines if cause in line), None)

        line = eventually(f"the pod logs {cause!r}", said, PATIENCE_SECONDS)
        clients.go_on()
        assert not story.pod(1).is_ready
        mend()
        story.renew(1)
        eventually("it is back", lambda: story.pod(1).is_ready, PATIENCE_SECONDS)
    message = json.loads(line)["message"] if line.startswith("{") else line
    return f"{message!r}; {story.seen}"

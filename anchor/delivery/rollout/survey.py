"""Reads the state of a rollout for an operator."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from anchor.conventions.rollouts import HOSTS, Status, host_states
from anchor.delivery.rollout.fleet import read_attempts, read_hosts
from anchor.delivery.source import read_input

if TYPE_CHECKING:
    from anchor.client import Client


def survey(client: Client, root: bytes) -> list[Status]:
    """Return each host's state with regard to the current keys, and the hosts that died."""
    revision = client.items(root + HOSTS).revision
    hosts, attempts = read_hosts(client, root, revision), read_attempts(client, root, revision)
    prefixes = {prefix for each in hosts for prefix in each.prefixes}
    prefixes |= {prefix for each in attempts for prefix in each.prefixes}
    digests = read_input(client, [*map(os.fsencode, prefixes)], revision).digests
    return host_states(hosts, attempts, digests)

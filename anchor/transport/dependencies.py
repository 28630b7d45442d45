"""The objects that all components of a transport share."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import random

    from anchor.transport.handler import TransportHandler
    from anchor.transport.mtls import PeerTls
    from anchor.transport.options import TransportOptions
    from anchor.transport.peer_auth import PeerAuthenticator


@dataclass(frozen=True, slots=True)
class TransportDependencies:
    """Constructor arguments that the transport passes to each of its components."""

    authenticator: PeerAuthenticator
    handler: TransportHandler
    options: TransportOptions
    rng: random.Random
    tls: PeerTls | None = None

"""The objects that all components of a transport share."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.frozen import frozen

if TYPE_CHECKING:
    import random

    from anchor.transport.greenlets import Greenlets
    from anchor.transport.handler import TransportHandler
    from anchor.transport.mtls import Encryption
    from anchor.transport.options import TransportOptions
    from anchor.transport.peer_auth import Admission


@frozen
class Parts:
    """Constructor arguments that the transport passes to each of its components."""

    admission: Admission
    handler: TransportHandler
    options: TransportOptions
    greenlets: Greenlets
    rng: random.Random
    encryption: Encryption | None = None

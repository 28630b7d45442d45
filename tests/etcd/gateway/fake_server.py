"""A real server process with a scripted etcd service behind its JSON gateway."""

from __future__ import annotations

import sys

from tests.support.api import serving
from tests.support.api.serving import Server


class FakeGatewayServer(Server):
    """Runs this module in a subprocess."""

    program = "tests.etcd.gateway.fake_server"


def _make_service(*_: object, **_options: object) -> object:
    from anchor.api import etcd_gateway  # noqa: PLC0415 - in the worker, after the fork
    from tests.etcd.gateway.scripted_service import ScriptedService  # noqa: PLC0415 - in the worker, after the fork

    etcd_gateway.KEEP_ALIVE_SECONDS = 0.05
    return ScriptedService()


if __name__ == "__main__":
    from anchor.etcd import service

    service.EtcdService = _make_service
    sys.exit(serving.main())

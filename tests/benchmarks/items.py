"""``python -m tests.benchmarks.items CLIENT PREFIX COUNT``: reads a prefix with a Python client.

``large_inputs`` measures this program. The node and its credentials are those of the ``ANCHOR_``
variables. Each client imports only its own library, and uses each entry's key and value.
"""

import asyncio
import os
import sys
from urllib.parse import urlsplit

from anchor.conventions.files import read_bytes


def with_blocking(prefix: bytes) -> int:
    from anchor.client import Client  # noqa: PLC0415

    with Client() as client:
        return len({entry.key: entry.value for entry in client.items(prefix)})


async def with_asyncio(prefix: bytes) -> int:
    from anchor.client.aio import Client  # noqa: PLC0415

    async with Client() as client:
        return len({entry.key: entry.value async for entry in client.items(prefix)})


async def with_aetcd(prefix: bytes) -> int:
    """Read with aetcd, which supports neither TLS nor tokens unless it is patched."""
    from tests.support.programs import pypi  # noqa: PLC0415

    sys.path += map(str, pypi.environment("aetcd").glob("lib/python*/site-packages"))
    import aetcd  # noqa: PLC0415
    import grpc  # noqa: PLC0415

    ca = grpc.ssl_channel_credentials(read_bytes(os.environ["ANCHOR_CA"]))
    aetcd.rpc.insecure_channel = lambda to, options: grpc.aio.secure_channel(to, ca, options)
    url = urlsplit(os.environ["ANCHOR_ENDPOINTS"])
    options = {"grpc.max_receive_message_length": -1}
    async with aetcd.Client(url.hostname, url.port, options=options) as client:
        client.metadata = (("token", os.environ["ANCHOR_TOKEN"]),)
        return len({entry.key: entry.value for entry in await client.get_prefix(prefix)})


def main() -> None:
    client, prefix, count = sys.argv[1:]
    if client == "blocking":
        found = with_blocking(prefix.encode())
    else:
        read = {"asyncio": with_asyncio, "aetcd": with_aetcd}[client]
        found = asyncio.run(read(prefix.encode()))
    assert found == int(count), found


if __name__ == "__main__":
    main()

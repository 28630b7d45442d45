"""The driver of grpcio, which wraps gRPC's C++ core."""

import asyncio

import grpc

from tests.compatibility.matrix.drivers.commands import serve


def connect(address):
    # Otherwise a new channel may take over the connection of the previous one.
    return grpc.aio.insecure_channel(address, [("grpc.use_local_subchannel_pool", 1)])


async def call(channel, path, request):
    try:
        return 0, await channel.unary_unary(path)(request)
    except grpc.aio.AioRpcError as error:
        return error.code().value[0], error.details().encode()


if __name__ == "__main__":
    asyncio.run(serve(connect, call))

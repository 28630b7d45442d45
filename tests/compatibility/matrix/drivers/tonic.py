"""The driver of tonic and hyper, through the Python binding of Rust's etcd client.

The binding cannot send arbitrary messages, so this translates the three methods that the tests use.
"""

import asyncio

import etcd_client

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.lock_pb2 import LockRequest
from tests.compatibility.matrix.drivers.commands import serve


def connect(address):
    return etcd_client.Client([f"http://{address}"]).connect()


async def call(client, path, request):
    try:
        match path.rpartition("/")[2]:
            case "Range":
                value = await client.get(pb.RangeRequest.FromString(request).key)
                found = [] if value is None else [{"value": bytes(value)}]
                return 0, pb.RangeResponse(kvs=found).SerializeToString()
            case "Put":
                put = pb.PutRequest.FromString(request)
                await client.put(put.key, put.value)
            case "Lock":
                await client.lock(LockRequest.FromString(request).name)
            case _:
                raise NotImplementedError(path)
    except etcd_client.GRPCStatusError as error:
        (status,) = error.args
        return int(status["code"]), status["message"].encode()
    return 0, b""


if __name__ == "__main__":
    asyncio.run(serve(connect, call))

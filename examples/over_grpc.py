"""Use anchor through etcd's gRPC API, as a program in any language can.

    cd examples
    pip install grpcio-tools
    python -m grpc_tools.protoc -I ../proto/etcd/v3 --python_out . --grpc_python_out . etcd.proto
    python over_grpc.py localhost:8001

The third command generates the stubs; other languages generate theirs from the same file. The
program creates a job, claims it unless another worker has, and prints the resulting events.
"""

import sys

import grpc
from etcd_pb2 import (
    Compare,
    Event,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
    WatchRequest,
)
from etcd_pb2_grpc import KVStub, LeaseStub, WatchStub

# The range of keys with the prefix "jobs/": "0" is the character after "/".
JOBS = {"key": b"jobs/", "range_end": b"jobs0"}


def main(address: str) -> None:
    """Make the calls in sequence."""
    with grpc.insecure_channel(address) as channel:
        keys, leases, watches = KVStub(channel), LeaseStub(channel), WatchStub(channel)

        # Each change increments the store's revision.
        written = keys.Put(PutRequest(key=b"jobs/7", value=b"paint the fence"))
        print("put at revision", written.header.revision)

        for pair in keys.Range(RangeRequest(**JOBS)).kvs:
            print("found", pair.key.decode(), "=", pair.value.decode())

        # A key attached to this lease is deleted 10 seconds after the last LeaseKeepAlive, so the
        # job becomes free again if this worker dies.
        lease = leases.LeaseGrant(LeaseGrantRequest(TTL=10))

        # A transaction is atomic. A key that does not exist has create_revision 0.
        owner = b"jobs/7/owner"
        is_free = Compare(key=owner, target=Compare.CREATE, create_revision=0)
        take = RequestOp(request_put=PutRequest(key=owner, value=b"worker 3", lease=lease.ID))
        response = keys.Txn(TxnRequest(compare=[is_free], success=[take]))
        print("the job is", "ours" if response.succeeded else "taken")

        leases.LeaseRevoke(LeaseRevokeRequest(ID=lease.ID))

        # A watch replays the events since a revision, then streams new ones until it is cancelled.
        watch_request = WatchCreateRequest(**JOBS, start_revision=written.header.revision)
        for update in watches.Watch(iter([WatchRequest(create_request=watch_request)])):
            for event in update.events:
                print(Event.EventType.Name(event.type), event.kv.key.decode())
                if event.type == Event.DELETE:
                    return


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    try:
        main(sys.argv[1])
    except grpc.RpcError as error:  # after UNAVAILABLE, the outcome of a write is unknown
        sys.exit(f"{error.code().name}: {error.details()}")

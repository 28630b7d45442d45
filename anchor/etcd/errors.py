"""Errors of etcd's API: gRPC status codes, and etcd's messages, which clients compare."""

from __future__ import annotations

from anchor.http2.grpc_framing import Status

Code = Status


class EtcdError(Exception):
    """A call failed. ``text`` is the status message, identical to etcd's where etcd has one."""

    is_member_gone = False  # whether this member will serve no more calls

    def __init__(self, code: Code, text: str) -> None:
        super().__init__(text)
        self.code = code
        self.text = text


def server_error(code: Code, message: str) -> EtcdError:
    """Return an error whose message has etcd's usual ``etcdserver:`` prefix."""
    return EtcdError(code, f"etcdserver: {message}")

"""Runs the same calls with five gRPC libraries, directly and through proxies, beside etcd."""

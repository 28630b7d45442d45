"""The server side of the peer protocol. ``server.py`` has the gRPC service."""

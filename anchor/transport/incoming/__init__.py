"""The server side of the peer protocol.

=======================  =====================================================================
``server.py``            the gRPC service: authenticates and decodes each request
``streams.py``           incoming append and forwarding streams, and pending vote requests
``snapshot_service.py``  receives snapshots
=======================  =====================================================================
"""

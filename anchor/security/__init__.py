"""TLS, certificates, users and permissions. Independent of HTTP, gRPC and Raft.

Certificates:

- ``certificates.py``: the CA that issues node and user certificates
- ``pki_directory.py``: the directory that ``secure new`` creates and ``secure add`` extends
- ``default_directory.py``: how clients on the same machine find that directory
- ``names.py``: the identities in certificates, and the file names in a node's directory
- ``credentials.py``: loads, validates and reloads a node's certificates
- ``expiry.py``: finds the certificate of a node's chain that expires first
- ``cert_chain.py``: preloads the chain that a node presents

TLS connections:

- ``handshakes.py``: runs handshakes, inline or in a small thread pool
- ``client_hello.py``: chooses a curve from the ClientHello
- ``tls.py``: an established connection with the interface of a non-blocking socket

Users and permissions:

- ``access_policy.py``: identifies callers and defines what each route requires
- ``permissions.py``: read and write permissions on key ranges
- ``users.py``: users, roles and tokens, and their replicated records
- ``passwords.py``: password hashes and login tokens
- ``tokens.py``: parses the Authorization header
- ``admin_hash.py``: reads the hash of the administrator token
"""

from __future__ import annotations

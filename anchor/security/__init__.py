"""TLS, certificates, users and permissions. Independent of HTTP, gRPC and Raft.

- Certificates: ``certificates.py`` issues them, and ``pki_directory.py`` stores them
  through ``private_files.py``. ``credentials.py`` loads, validates and reloads those of a node,
  with the help of ``validation.py`` and ``x509.py``. ``identities.py`` decides which nodes or user
  a certificate identifies.
- Connections: ``tls_handshake.py`` establishes them, and ``tls.py`` makes them look like sockets.
- Users: ``users.py`` defines the replicated records, and ``access_policy.py`` identifies callers
  and defines what each route requires. ``token_review.py`` finds tokens that need attention.
  ``passwords.py`` hashes and verifies passwords. ``issuers.py`` describes the issuers of JWTs,
  ``key_download.py`` fetches their keys, and ``jwts.py`` verifies their tokens.
"""

from __future__ import annotations

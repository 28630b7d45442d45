"""Who may reach a node, and do what there. Knows no HTTP, no gRPC and no Raft.

===================  ===========================================================================
``certificates.py``  makes certificates, for ``secure new`` and ``secure add``
``credentials.py``   reads a node's certificates, judges them, and reads them again
``expiry.py``        finds the certificate of a node's chain that expires first
``cert_chain.py``         has a certificate shown with those who vouch for it
``client_hello.py``         which curve a client does best with
``tls.py``           an encrypted connection, which looks like any other socket
``handshakes.py``    how one begins: on the spot, or in threads, a few at a time
``permissions.py``        what somebody may do with which keys
``users.py``         users, roles and tokens, as the log has them
``passwords.py``     passwords, and who has logged in with one
``admin_hash.py``    the hash of the administrator's token
``access_policy.py``          who is it, and may they; ``tokens.py``: how a token is brought
``default_directory.py``    where clients on the same machine find what ``secure new`` made
===================  ===========================================================================
"""

from __future__ import annotations

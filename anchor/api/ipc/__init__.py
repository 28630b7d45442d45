"""Communication between a node's main process and its frontends (:mod:`anchor.api.frontend`).

``channel.py`` carries messages and ``errors.py`` serializes errors for it. ``fd_passing.py`` hands
connections over, and ``tls_relay.py`` relays those that use TLS. ``process_table.py`` is the
parent's record of the frontends.
"""

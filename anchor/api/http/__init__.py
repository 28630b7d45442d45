"""HTTP parsing and serialization shared by the handlers.

``fast_parser.py`` produces the same ``request_headers.py`` for the fast path that Falcon's requests
get.
"""

"""HTTP parsing and serialization shared by the handlers.

``fast_parser.py`` (the fast path) and ``wsgi.py`` (Falcon) both produce ``request_headers.py``.
"""

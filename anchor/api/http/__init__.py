"""HTTP parsing and serialization shared by the handlers.

- ``fast_parser.py``: the request parser of the fast path; ``wsgi.py`` is its Falcon counterpart
- ``request_headers.py``: the parsed headers that both paths produce
- ``key_path.py``, ``query.py``, ``etags.py``, ``body.py``: parse the parts of a request
- ``responses.py``: response objects and RFC 9457 problem details
- ``key_json.py``, ``revision_header.py``: a key as JSON, and the ``X-Revision`` header
- ``origin_policy.py``: CORS, CSRF and DNS rebinding checks for browsers
"""

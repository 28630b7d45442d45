"""The OpenAPI 3.1 description of the native HTTP API, which ``GET /openapi.json`` serves.

Each area's module has ``PATHS``, its operations by route and method. The JSON schemas that they
refer to are generated from :mod:`anchor.documents` into ``schemas.py``, or else written in the
area's ``SCHEMAS``. ``document.py`` merges them, and adds each operation's security requirement from
:mod:`anchor.api.routes`. Only ``route.py`` is imported at start-up.

To add or change a route, edit its area's module. The tests in ``tests/api/openapi`` fail if a
route, a status code, a query parameter or a response field is missing here.
"""

"""The JSON documents that a node serves, each declared once as a ``TypedDict``.

The node builds these types, the client returns them, and the tools read them. The values are plain
dictionaries, so import the types only under ``TYPE_CHECKING``. Nothing validates a response, and
later versions may add fields. A field that the last release does not send is ``NotRequired``.

``python -m tests.docs.reference`` turns the types and their docstrings into the schemas of
``/openapi.json``. There, an ``int`` is a count: it is not negative, and may need 64 bits. Keep the
order of the fields, which is that of the constructors' parameters in a generated Go client.
"""

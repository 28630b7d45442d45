"""Runs the client API under Gunicorn.

``application.py`` configures Gunicorn and has ``serve``. ``arbiter.py`` is the parent process and
``worker.py`` the process that hosts the node. ``dispatch.py`` serves connections with the
components in ``context.py``, and passes uncommon requests to Falcon through ``fallback.py``.
``legacy_parser.py`` completes the parser of older versions of Gunicorn.
"""

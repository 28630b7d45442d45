"""Runs the client API under Gunicorn.

``application.py`` configures Gunicorn and has ``serve``; ``arbiter.py`` is the parent process;
``worker.py`` is the process that hosts the node; ``dispatch.py`` serves one connection, with the
components in ``context.py``.
"""

"""Runs the client API under Gunicorn.

``application.py`` configures Gunicorn, and has ``serve`` and the parent process. ``worker.py`` is
the process that hosts the node. ``dispatch.py`` serves connections and passes uncommon requests to
Falcon through ``fallback.py``.
"""

"""Operating-system and event-loop services that several packages share.

The modules are independent of anchor's other packages. Any long loop on the event loop must yield
through ``yielding.py``, and durable files are written with ``fsync.py``.
"""

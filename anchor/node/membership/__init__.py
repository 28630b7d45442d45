"""Cluster membership and leadership transfer. :mod:`anchor.node.bootstrap` covers joining.

Requests enter through ``membership.py``. Each kind of change has its own module, and commits its
configuration through ``coordinator.py``.
"""

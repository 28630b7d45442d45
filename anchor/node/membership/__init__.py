"""Bootstrapping and joining a cluster, changing its members, and leadership transfer.

A node without data follows ``bootstrap_expect.py`` with ``--bootstrap-expect``, ``join.py`` with
only ``--peers``, and ``single_node.py`` with neither. ``removal_check.py`` and
``stale_directory.py`` check that a node with data still belongs to its cluster.
``invitation.py`` brings in a node that an operator adds, and ``removed_nodes.py`` keeps out one
that an operator has removed.

Requests enter through ``membership.py``. Each kind of change has its own module, and commits its
configuration through ``coordinator.py``.
"""

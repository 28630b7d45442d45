"""How a node bootstraps or joins a cluster, and checks that it still belongs there.

A node without data follows ``expect.py`` with ``--bootstrap-expect``, ``join.py`` with only
``--peers``, and ``single_node.py`` with neither.
"""

"""The command line.

``options/`` defines the shared options and reads their values, ``parse/`` turns them into a plan
without side effects, and ``run.py`` executes the plan. It prints a text, or delegates to
``run_node.py``, ``local_cluster.py`` (``--cluster N``) or a module in ``commands/``.
"""

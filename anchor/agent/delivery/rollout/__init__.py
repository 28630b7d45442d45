"""Makes many hosts apply a change in turns, and stops a change that fails.

``fleet.py`` reads and writes the keys that :mod:`anchor.conventions.rollouts` defines. A host
(``host.py``) collects what it knows, lets the pure ``decisions.py`` choose its next step, and takes
that step. ``tests/agent/delivery/rollout`` runs those two modules in a seeded simulation.
"""

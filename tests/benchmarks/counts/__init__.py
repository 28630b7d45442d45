"""Counts the work of each request on real members.

``lockstep`` makes a run repeatable, ``member/sitecustomize.py`` counts inside each member,
``measuring`` runs a workload, and ``__main__`` compares versions.
"""

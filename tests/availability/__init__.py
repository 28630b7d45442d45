"""Checks that applications keep working whenever a majority does, while a fault lasts.

``cases`` enumerates the faults, and ``deployment`` runs a cluster behind a router that injects
them. ``measuring`` observes the clients, readiness and ``doctor`` during one case, and ``outcomes``
compares that with the targets. ``runner`` runs many cases, for the tests in this package and for
``python -m tests.availability``.
"""

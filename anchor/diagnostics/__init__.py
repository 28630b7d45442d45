"""Assesses a cluster from its members' reports, for ``/cluster``, ``/doctor`` and ``/bench``.

``topics.py`` makes a node serve its report. The routes are in :mod:`anchor.api.admin`, and
:mod:`anchor.reports` formats their documents.
"""

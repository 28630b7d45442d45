"""The ``recover`` subcommand.

``subcommand.py`` runs it, and ``witness_report.py`` describes and fences the cluster's witness.
"""

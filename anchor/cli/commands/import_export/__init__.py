"""The ``import`` and ``export`` subcommands.

``subcommand.py`` runs both, and ``export_target.py`` checks the operand of ``export``.
"""

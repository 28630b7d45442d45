"""The ``watch`` subcommand.

``subcommand.py`` prints the changes, and imports ``runner.py`` only for ``watch -- COMMAND``.
"""

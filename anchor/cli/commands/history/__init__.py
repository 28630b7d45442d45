"""The subcommands that use the MVCC history.

``log_diff.py`` shows earlier changes, and ``undo.py`` reverses them.
"""

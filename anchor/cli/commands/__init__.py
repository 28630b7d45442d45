"""The subcommands. Each takes a plan and returns the exit code.

``dispatch.py`` maps each client subcommand to its function, and client errors to exit codes.
Subcommands that span several modules have a package, whose ``__init__.py`` imports nothing.
"""

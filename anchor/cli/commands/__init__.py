"""The subcommands: one module for each subcommand or family, with its options, checks and handler.

To add a subcommand:

1. Write its handler in a module here, and declare it in that module's ``SUBCOMMANDS``.
2. Add a row to the table in :mod:`anchor.cli.parse.subcommands`, which also has the classes for the
   declaration.
3. If it waits or stays beside a child, declare ``runs_long``, and add it to ``LONG_LINES`` in
   ``tests/cli/test_deferred_imports.py``. Otherwise add it to
   ``tests/support/cli/short_commands.py``, so that its imports are counted and it is timed.

Completion, and the error for an unknown flag, import every module in the table. Each therefore
imports RocksDB, cryptography or another large library only inside its handler.

``dispatch.py`` connects a client subcommand to the cluster, and maps client errors to exit codes.
"""

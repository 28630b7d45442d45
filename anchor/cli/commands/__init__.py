"""The subcommands: one module for each subcommand or family, with its options, checks and handler.

To add a subcommand:

1. Write its handler in a module here, and declare it in that module's ``SUBCOMMANDS``.
2. Add a row to the table in :mod:`anchor.cli.parse.subcommands`, which also has the classes for the
   declaration.

Completion, and the error for an unknown flag, import every module in the table. Each therefore
imports RocksDB, cryptography or another large library only inside its handler.

``dispatch.py`` connects a client subcommand to the cluster, and maps client errors to exit codes.
"""

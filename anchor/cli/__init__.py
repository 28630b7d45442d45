"""The command line: ``parse/`` turns it into a plan, and ``run.py`` executes the plan.

====================  ==========================================================================
``config/``           the tables of options and subcommands; reads flags, environment and file
``parse/``            builds the plan, without side effects
``run.py``            executes a plan: prints a text, or runs a node, a cluster or a subcommand
``commands/``         the subcommands
``importers/``        converts Consul, etcd, ``.env`` and CSV files for ``import``
``systemd/``          ``install`` and ``uninstall``
``process/``          child processes, PID 1 duties and inherited process state
``local_cluster.py``  ``--cluster N``: runs nodes as child processes
``preflight.py``      checks ports, data directory and clock before a node starts
``help.py``           the ``--help`` texts
``manual.py``         renders the pages of ``anchor/manual`` for a terminal
``output.py``         exit codes, tables and JSON on standard output
``errors.py``         error lines on standard error
``progress.py``       the progress bar for transfers
``streams.py``        opens the files and pipes that subcommands read and write
``logs.py``           log formats; ``journal.py`` adds priority prefixes for journald
====================  ==========================================================================
"""

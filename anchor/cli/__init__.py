"""The command line.

====================  ==============================================================================
``plan/``             what a command line asks for, as a value; does nothing yet
``run.py``            does it: starts a node, a cluster or a verb, or prints a text
``verbs/``            the verbs, a file for each kind
``config/options.py``        the table of all flags; reads them from arguments, environment and file
``config/value_types.py``         reads one value of a flag
``help.py``           the help texts
``manual.py``         the pages of ``anchor/manual``, as a terminal shows them
``errors.py``     how a verb says what went wrong: a line and an exit code
``preflight.py``         what is checked before a node starts; ``config/address_checks.py``: can others reach it
``local_cluster.py``        ``--cluster N``: nodes as child processes (``process/children.py``)
``logs.py``           the format of log lines; ``journal.py``: their levels for journald
``progress.py``       the line that shows how far a transfer is
``streams.py``        the files and pipes that verbs read and write
``foreign/``          ``import`` of what other tools write: Consul, etcd, ``.env``, CSV
``config/toml_hints.py``     what to write instead, where a file is no TOML
``process/pid1.py``  being process 1 of a container
``process/sanitize.py``      undoes what a parent process left: closed streams, ignored signals, variables
====================  ==============================================================================
"""

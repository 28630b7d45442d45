"""Defines the options and reads their values. :mod:`anchor.cli.parse` turns the values into a plan.

======================  ==============================================================
``options.py``          the option tables, with the help texts
``subcommands.py``      the subcommand table, with the help texts
``loader.py``           reads flags, environment variables and the TOML file
``value_types.py``      parsers for durations, sizes, addresses and other values
``toml_hints.py``       hints for a file that is not valid TOML
``address_checks.py``   warnings about unreachable or unprotected addresses
``default_workers.py``  the default of ``--workers``
======================  ==============================================================
"""

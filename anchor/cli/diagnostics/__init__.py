"""The diagnostics: each presents the document of the HTTP route with its name.

The subcommand NAME is the function ``run(client, plan)`` of the module NAME. It returns the exit
code, and leaves client errors to :mod:`anchor.cli.commands.dispatch`. ``routes.py`` calls a route,
and :mod:`anchor.reports` formats its document.
"""

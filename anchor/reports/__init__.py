"""Formats the documents of the diagnostics as lines, for the command line and the dashboard.

The module NAME formats the document of the HTTP route ``/NAME``. ``lines.py`` defines a line. A
document of an unexpected shape raises IndexError or one of the client's ``PARSE_ERRORS``.
"""

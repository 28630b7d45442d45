"""The parts of the systemd service that ``anchor.pyz install`` and ``uninstall`` manage.

Errors that can be detected in advance raise :class:`anchor.cli.preflight.StartError` before
anything is changed.
"""

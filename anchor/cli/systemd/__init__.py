"""Runs a node as a systemd service: ``anchor.pyz install`` and ``uninstall``.

Errors that can be detected in advance raise :class:`anchor.cli.preflight.StartError` before
anything is changed. A repeated ``install`` changes only what differs.
"""

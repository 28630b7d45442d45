"""Runs a node as a systemd service: ``anchor.pyz install`` and ``uninstall``.

====================  ==================================================================
``install.py``        installs the program, its settings and the unit, and starts it
``uninstall.py``      removes them and keeps the data
``paths.py``          the installation paths
``unit.py``           the unit file, from which the one in ``examples/`` is generated
``settings_file.py``  edits the TOML settings and preserves the rest of the file
``host.py``           ``systemctl``, the service user and checks of this machine
====================  ==================================================================

Errors that can be detected in advance raise :class:`anchor.cli.preflight.StartError` before
anything is changed. A repeated ``install`` changes only what differs.
"""

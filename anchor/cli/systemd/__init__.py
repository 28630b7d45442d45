"""A node as a service of systemd: ``anchor.pyz install``, and ``uninstall``.

====================  ==============================================================================
``install.py``     puts the file, its settings and the unit in their places, and starts it
``uninstall.py``   takes them back; the data stays
``paths.py``         where all of that is
``unit.py``           the text of the unit; that in ``examples/`` is made of it too
``settings_file.py``  changes the settings, and leaves the rest of their file as it is
``host.py``        what is asked of this machine: who we are, systemd, the service's user
====================  ==============================================================================

Whatever can be known to be wrong is found before anything is changed, and takes one line
(:class:`anchor.cli.preflight.StartError`). To install once more changes what differs.
"""

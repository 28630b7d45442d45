"""The subcommands. Each takes a plan and returns the exit code.

====================  ==================================================================
``dispatch.py``       runs a client subcommand and maps client errors to exit codes
``keys.py``           ``get``, ``put``, ``del`` and ``ls``
``watch.py``          ``watch``; ``watch_exec.py`` implements ``watch -- COMMAND``
``txn.py``            ``txn``
``lock.py``           ``lock`` and ``elect``
``status.py``         ``status`` and ``ready``
``members.py``        ``members``, and ``member add``, ``remove`` and ``promote``
``leader.py``         ``leader`` and ``leader transfer``
``users.py``          ``user …`` and ``token …``
``import_export.py``  ``import`` and ``export``
``snapshot.py``       ``snapshot save``, ``info`` and ``restore``
``recover.py``        ``recover``
``secure.py``         ``secure new``, ``add``, ``renew`` and ``admin``
``dashboard.py``      ``dashboard`` and ``--tui``
====================  ==================================================================
"""

"""What ``anchor VERB`` does, a file for each kind of verb.

================  ==================================================================================
``dispatch.py``     which of those below asks a cluster something, and what is said if that fails
``keys.py``       ``get``, ``put``, ``del`` and ``ls``
``watch.py``      ``watch``; ``watch_exec.py`` runs the command that it was given
``txn.py``        ``txn``
``status.py``     ``status`` and ``ready``
``members.py``    ``members`` and ``member …``
``leader.py``     ``leader`` and ``leader transfer``
``import_export.py``  ``import`` and ``export``
``snapshot.py``    ``snapshot save``, ``info`` and ``restore``
``recover.py``    ``recover``
``secure.py``     ``secure new``, ``add``, ``renew`` and ``admin``
``anchor/cli/output.py``    what they print, and their exit codes
``dashboard.py``  ``dashboard``, and a node or cluster with ``--tui``
================  ==================================================================================
"""

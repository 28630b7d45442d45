"""What ``anchor VERB`` does, a file for each kind of verb.

================  ==================================================================================
``asking.py``     which of those below asks a cluster something, and what is said if that fails
``keys.py``       ``get``, ``put``, ``del`` and ``ls``
``watch.py``      ``watch``; ``reactions.py`` runs the command that it was given
``txn.py``        ``txn``
``status.py``     ``status`` and ``ready``
``members.py``    ``members`` and ``member …``
``leader.py``     ``leader`` and ``leader transfer``
``transfers.py``  ``import`` and ``export``
``backups.py``    ``snapshot save``, ``info`` and ``restore``
``recover.py``    ``recover``
``secure.py``     ``secure new``, ``add``, ``renew`` and ``admin``
``results.py``    what they print, and their exit codes
``dashboard.py``  ``dashboard``, and a node or cluster with ``--tui``
================  ==================================================================================
"""

"""The dashboard's screens. Each implements ``context.View`` and is given a ``ViewContext``.

- ``nodes.py``: input handling for the cluster and node screens
- ``overview.py``: draws the cluster screen, with ``health_banner.py`` and ``overview_panels.py``
- ``node_detail.py``: draws the node screen
- ``events.py``: the event log, drawn by ``event_list.py``
- ``keys.py``: the key browser, with ``key_list.py``, ``value_pane.py`` and ``history_pane.py``
- ``locks.py``: lock holders and waiters
- ``help.py``: key bindings and commands
- ``prompt.py``: the command line
"""

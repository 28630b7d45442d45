"""The dashboard's data: background threads that query nodes, and the state built from them.

``poller.py``, ``watcher.py`` and ``tasks.py`` run the threads and send their results through a
queue. On the UI thread, ``collector.py`` turns them into a view model for each frame.
"""

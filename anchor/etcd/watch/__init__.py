"""etcd's Watch service, on top of the node's watch fan-out (:mod:`anchor.node.watch`).

================  ==================================================================
``service.py``    one watch stream: its requests, send queue and unsynced watchers
``watcher.py``    one watch of a stream
``events.py``     filters changes and encodes them as events
``fragments.py``  groups encoded events into responses and fragments
``sending.py``    sends a shared event payload to one client
================  ==================================================================
"""

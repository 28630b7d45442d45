"""``client.register`` and ``client.service``: the two sides of service discovery.

``manager.py`` keeps the keys of registrations, and ``handles.py`` has what the application sees of
a registration and of a service. ``blocking.py`` runs them in threads, and ``aio.py`` in tasks.
:mod:`anchor.conventions.instances` defines the keys and values. This package is internal.
"""

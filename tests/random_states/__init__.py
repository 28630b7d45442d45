"""Sends ordinary requests to a real node that has an unusual, random state.

``scenario`` is what one seed does, with the requests of ``writes`` and ``reads``. ``client`` sends
them and detects failures. ``probe`` runs inside the node, and applies ``thresholds``.
"""

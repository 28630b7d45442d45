"""Service discovery for any program.

``agent`` does the work of ``register``: it keeps an instance's key while the instance is
healthy, and drains it before it stops. ``maintenance`` has an operator's actions on an instance.
"""

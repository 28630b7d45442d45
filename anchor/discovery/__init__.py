"""Service discovery for any program: ``registrar.Registrar`` is the work of ``register``."""

"""Service discovery: the subcommands ``register`` and ``services``."""

"""The subcommands for encrypted values."""

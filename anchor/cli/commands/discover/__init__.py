"""The subcommands of service discovery."""

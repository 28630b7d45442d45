"""The subcommands that deliver configuration to programs."""

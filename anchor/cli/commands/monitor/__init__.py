"""The subcommands that monitor a cluster."""

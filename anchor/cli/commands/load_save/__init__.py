"""The subcommands that move keys between files and a cluster."""

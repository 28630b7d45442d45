"""The subcommands that change a cluster's members and witness."""

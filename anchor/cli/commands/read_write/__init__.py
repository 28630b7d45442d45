"""The subcommands that read and write keys."""

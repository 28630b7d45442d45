"""The subcommands that show, undo and discard changes."""

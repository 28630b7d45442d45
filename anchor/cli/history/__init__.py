"""What the subcommands that show history share: their data source and their output formats."""

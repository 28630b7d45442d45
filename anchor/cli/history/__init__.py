"""What the subcommands that read history share: their options, source and output formats."""

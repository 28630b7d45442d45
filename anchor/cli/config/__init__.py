"""TODO: describe anchor/cli/config."""

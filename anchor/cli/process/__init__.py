"""TODO: describe anchor/cli/process."""

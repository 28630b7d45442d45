"""TODO: describe anchor/tui/model."""

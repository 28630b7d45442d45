"""TODO: describe anchor/tui/widgets."""

"""TODO: describe anchor/tui/views."""

"""TODO: describe anchor/storage/state."""

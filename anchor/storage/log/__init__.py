"""TODO: describe anchor/storage/log."""

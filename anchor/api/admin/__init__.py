"""TODO: describe anchor/api/admin."""

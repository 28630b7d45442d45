"""TODO: describe anchor/api/auth."""

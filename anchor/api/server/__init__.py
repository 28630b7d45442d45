"""TODO: describe anchor/api/server."""

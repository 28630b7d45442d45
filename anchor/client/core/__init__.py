"""TODO: describe anchor/client/core."""

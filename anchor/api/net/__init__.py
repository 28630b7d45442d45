"""TODO: describe anchor/api/net."""

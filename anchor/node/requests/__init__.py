"""TODO: describe anchor/node/requests."""

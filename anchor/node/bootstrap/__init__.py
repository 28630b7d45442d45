"""TODO: describe anchor/node/bootstrap."""

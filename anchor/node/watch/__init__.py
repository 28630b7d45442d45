"""TODO: describe anchor/node/watch."""

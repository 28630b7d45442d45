"""TODO: describe anchor/transport/outgoing."""

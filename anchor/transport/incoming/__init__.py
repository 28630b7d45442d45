"""TODO: describe anchor/transport/incoming."""

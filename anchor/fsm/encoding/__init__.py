"""TODO: describe anchor/fsm/encoding."""

"""TODO: describe anchor/api/http."""

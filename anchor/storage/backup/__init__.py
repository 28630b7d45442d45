"""TODO: describe anchor/storage/backup."""

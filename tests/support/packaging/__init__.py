"""The built file and the image, shared by several test directories."""

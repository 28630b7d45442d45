"""Reports and findings of ``doctor``, shared by several test directories."""

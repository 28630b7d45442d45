"""Programs that use ``anchor.testing``, shared by several test directories."""

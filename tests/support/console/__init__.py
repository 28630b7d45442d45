"""The browser and its tabs, shared by several test directories."""

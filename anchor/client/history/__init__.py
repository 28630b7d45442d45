"""Points in history, and the logic and result types of ``Client.log`` and ``Client.diff``."""

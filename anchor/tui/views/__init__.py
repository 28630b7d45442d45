"""The dashboard's screens. Each implements ``context.View`` and is given a ``ViewContext``."""

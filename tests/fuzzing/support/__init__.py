"""Seeds, helper processes and parsers that the targets share."""

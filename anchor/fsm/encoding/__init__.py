"""The byte formats of commands and batches in the log, and of records in the store."""
